//! `tokio::signal`. The only signal of a sandbox is its drain.

use std::{future::poll_fn, io};

use super::drain::{Handler, Kind};

pub async fn ctrl_c() -> io::Result<()> {
    let handler = Handler::new(Kind::CtrlC);
    poll_fn(|context| handler.poll(context)).await;
    Ok(())
}

pub mod unix {
    use std::{
        future::poll_fn,
        io,
        task::{Context, Poll},
    };

    use super::{Handler, Kind};

    /// With the numbers of Linux.
    #[derive(Debug, Clone, Copy, Hash, PartialEq, Eq)]
    pub struct SignalKind(i32);

    #[derive(Debug)]
    pub struct Signal(Handler);

    pub fn signal(kind: SignalKind) -> io::Result<Signal> {
        Ok(Signal(Handler::new(match kind {
            _ if kind == SignalKind::terminate() => Kind::Terminate,
            _ if kind == SignalKind::interrupt() => Kind::Interrupt,
            _ => Kind::Other,
        })))
    }

    impl Signal {
        pub async fn recv(&mut self) -> Option<()> {
            poll_fn(|context| self.poll_recv(context)).await
        }

        pub fn poll_recv(&mut self, context: &mut Context<'_>) -> Poll<Option<()>> {
            self.0.poll(context).map(Some)
        }
    }

    macro_rules! kinds {
        ($($name:ident = $number:literal),*) => {
            $(pub const fn $name() -> Self { Self($number) })*
        };
    }

    impl SignalKind {
        kinds!(hangup = 1, interrupt = 2, quit = 3, user_defined1 = 10, user_defined2 = 12, pipe = 13, alarm = 14);
        kinds!(terminate = 15, child = 17, window_change = 28, io = 29);

        pub const fn from_raw(number: i32) -> Self {
            Self(number)
        }

        pub const fn as_raw_value(&self) -> i32 {
            self.0
        }
    }

    impl From<i32> for SignalKind {
        fn from(number: i32) -> Self {
            Self(number)
        }
    }

    impl From<SignalKind> for i32 {
        fn from(kind: SignalKind) -> Self {
            kind.0
        }
    }
}
