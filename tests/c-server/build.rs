//! Compiles server.c.

fn main() {
    println!("cargo::rerun-if-changed=server.c");
    cc::Build::new().file("server.c").define("__wasilibc_use_wasip2", None).link_lib_modifier("+whole-archive").compile("server");
}
