//! A dependency that tries the import which its argument names, and returns what it has found. It panics at any other argument.

mod library {
    wit_bindgen::generate!({ path: "../../wiki/wit", world: "library" });
}

mod data {
    wit_bindgen::generate!({ path: "../../keyvalue/wit", world: "keyvalue", generate_all });
}

use data::{
    fermyon::spin::{key_value, variables},
    wasi::{config, keyvalue0_2_0_draft as draft, keyvalue0_2_0_draft2 as draft2},
};

struct Nosy;

impl library::exports::acme::markdown::render::Guest for Nosy {
    fn to_html(text: String) -> String {
        match text.as_str() {
            "env-0.2" => format!("{:?}", wasip2::cli::environment::get_environment()),
            "env-0.3" => format!("{:?}", wasip3::cli::environment::get_environment()),
            "config" => format!("{:?}", config::store::get("color")),
            "variables" => format!("{:?}", variables::get("color")),
            "files-0.2" => format!("{:?}", paths(wasip2::filesystem::preopens::get_directories())),
            "files-0.3" => format!("{:?}", paths(wasip3::filesystem::preopens::get_directories())),
            "keyvalue" => format!("{:?}", draft::store::open("default").map(drop)),
            "keyvalue-2" => format!("{:?}", draft2::store::open("default").map(drop)),
            "keyvalue-spin" => format!("{:?}", key_value::Store::open("default").map(drop)),
            "http-0.2" => request_with_0_2(),
            "http-0.3" => request_with_0_3(),
            "tcp-0.2" => format!("{:?}", wasip2::sockets::tcp_create_socket::create_tcp_socket(IPV4).map(drop)),
            "udp-0.2" => format!("{:?}", wasip2::sockets::udp_create_socket::create_udp_socket(IPV4).map(drop)),
            "tcp-0.3" => {
                format!("{:?}", wasip3::sockets::types::TcpSocket::create(wasip3::sockets::types::IpAddressFamily::Ipv4).map(drop))
            }
            "lookup-0.2" => {
                let network = wasip2::sockets::instance_network::instance_network();
                format!("{:?}", wasip2::sockets::ip_name_lookup::resolve_addresses(&network, "localhost").map(drop))
            }
            other => panic!("`{other}` names no import"),
        }
    }
}

const IPV4: wasip2::sockets::network::IpAddressFamily = wasip2::sockets::network::IpAddressFamily::Ipv4;

fn paths<D>(directories: Vec<(D, String)>) -> Vec<String> {
    directories.into_iter().map(|(_, path)| path).collect()
}

/// The status of `http://api.internal/`.
fn request_with_0_2() -> String {
    use wasip2::http::{outgoing_handler, types::*};
    let request = OutgoingRequest::new(Fields::new());
    request.set_scheme(Some(&Scheme::Http)).and(request.set_authority(Some("api.internal"))).expect("a valid address");
    request.set_path_with_query(Some("/")).expect("a valid path");
    let response = outgoing_handler::handle(request, None).expect("a valid request");
    response.subscribe().block();
    format!("{:?}", response.get().expect("it is ready").expect("it is taken once").map(|response| response.status()))
}

/// Sends a request without an address.
fn request_with_0_3() -> String {
    use wasip3::http::{client, types::*};
    let (writer, trailers) = wasip3::wit_future::new(|| Ok(None));
    // Dropping it needs an asynchronous task.
    std::mem::forget(writer);
    let (request, _) = Request::new(Fields::new(), None, trailers, None);
    format!("{:?}", wasip3::wit_bindgen::block_on(client::send(request)).map(drop))
}

library::export!(Nosy with_types_in library);
