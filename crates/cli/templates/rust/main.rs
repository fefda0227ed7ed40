//! An HTTP server that answers JSON with JSON. Put your logic into `greet`.

use serde::{Deserialize, Serialize};
use wstd::http::{Body, Client, Error, Method, Request, Response, StatusCode};

#[derive(Debug, Deserialize)]
struct Question {
    name: String,
}

#[derive(Debug, PartialEq, Serialize)]
struct Answer {
    message: String,
}

#[derive(Debug, Serialize)]
struct Visits {
    visits: u64,
}

#[wstd::http_server]
async fn main(mut request: Request<Body>) -> Result<Response<Body>, Error> {
    if request.method() == Method::POST && request.uri().path() == "/visits" {
        return json(StatusCode::OK, &count_visit().await?);
    }
    let question = match *request.method() {
        Method::GET | Method::HEAD => Question { name: "world".to_owned() },
        _ => match request.body_mut().json().await {
            Ok(question) => question,
            Err(error) => return json(StatusCode::BAD_REQUEST, &Answer { message: format!("{error:#}") }),
        },
    };
    // Set by `env` in app.yaml.
    let greeting = std::env::var("GREETING").unwrap_or_else(|_| "Hello".to_owned());
    json(StatusCode::OK, &greet(&greeting, &question))
}

fn greet(greeting: &str, question: &Question) -> Answer {
    Answer { message: format!("{greeting}, {}!", question.name) }
}

async fn count_visit() -> Result<Visits, Error> {
    // `counters` is the link to the Store in app.yaml.
    let request = Request::post("http://counters.internal/visits?add=1").body(Body::empty())?;
    let mut response = Client::new().send(request).await?;
    if !response.status().is_success() {
        return Err(Error::msg(format!("the Store answered {}", response.status())));
    }
    Ok(Visits { visits: response.body_mut().json().await? })
}

fn json(status: StatusCode, answer: &impl Serialize) -> Result<Response<Body>, Error> {
    Ok(Response::builder().status(status).header("content-type", "application/json").body(Body::from_json(answer)?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greets_by_name() {
        let answer = greet("Hello", &Question { name: "Ada".to_owned() });
        assert_eq!(answer, Answer { message: "Hello, Ada!".to_owned() });
    }
}
