//! `main` is in server.c.

#![no_main]
