//! TCP connections to a name with several addresses. `TcpStream::connect` has no timeout for each address, so an address
//! that drops packets hides all later addresses.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    net::{TcpStream, lookup_host},
    time::{Instant, timeout, timeout_at},
};

/// Connects to the first reachable address of `to` (`HOST:PORT`), with `TCP_NODELAY`.
///
/// # Errors
/// The lookup fails, or no address accepts a connection `within` the timeout.
pub async fn connect_tcp(to: &str, within: Duration) -> io::Result<TcpStream> {
    let deadline = Instant::now() + within;
    let addresses = timeout_at(deadline, lookup_host(to)).await.map_err(|_| io::ErrorKind::TimedOut)??.collect();
    connect_any(addresses, deadline).await
}

pub(crate) async fn connect_any(addresses: Vec<SocketAddr>, deadline: Instant) -> io::Result<TcpStream> {
    let stream = try_each(addresses, deadline, TcpStream::connect).await?;
    // Requests are small and wait for their response.
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Gives each address an equal share of the remaining time.
async fn try_each<A, T, F>(addresses: Vec<A>, deadline: Instant, connect: impl Fn(A) -> F) -> io::Result<T>
where
    F: Future<Output = io::Result<T>>,
{
    let mut last = io::Error::other("the name has no address");
    let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
    for (left, address) in (1..=count).rev().zip(addresses) {
        match timeout(deadline.saturating_duration_since(Instant::now()) / left, connect(address)).await {
            Ok(Ok(connected)) => return Ok(connected),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An address is the number of seconds after which it accepts.
    #[tokio::test(start_paused = true)]
    async fn silent_address_leaves_time_for_the_next() {
        let connect = |seconds: u64| async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(seconds)
        };
        for (addresses, expected) in [(vec![8], Some(8)), (vec![4, 1], Some(4)), (vec![99, 99, 2], Some(2)), (vec![99, 5], None)] {
            assert_eq!(try_each(addresses, Instant::now() + Duration::from_secs(9), connect).await.ok(), expected);
        }
    }
}
