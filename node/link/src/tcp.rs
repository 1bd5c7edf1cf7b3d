//! TCP sockets for peers with several addresses, and with both IPv4 and IPv6.
//!
//! Home routers often forward an IPv4 port and silently drop IPv6, and an outdated address is silent too. Addresses are
//! therefore tried concurrently, with a head start for the more likely ones (Happy Eyeballs, RFC 8305).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream, lookup_host};
use trellis_env::Env;

/// The head start of a connection attempt over the next one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The number of connections that may wait to be accepted.
const BACKLOG: u32 = 1_024;

/// An established TCP connection.
pub(crate) struct Connected {
    /// The position of its address among the candidates.
    pub index: usize,
    pub to: SocketAddr,
    pub socket: TcpStream,
}

/// Listens on a port of all IPv6 and IPv4 addresses, whatever the system's default for IPv6 sockets is.
pub fn listen_dual_stack(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind((std::net::Ipv6Addr::UNSPECIFIED, port).into())?;
    socket.listen(BACKLOG)
}

/// Connects to `host:port`.
pub(crate) async fn connect(env: &Env, address: &str) -> io::Result<TcpStream> {
    match connect_except(env, address, &[]).await {
        Ok((_, socket)) => Ok(socket),
        Err(error) => Err(error.unwrap_or_else(|| io::Error::other("the host name has no address"))),
    }
}

/// Connects to one of `addresses`, but not to a socket address in `tried`. Fails with the position and error of the
/// most likely address, or with `None` if there was nothing left to try.
pub(crate) async fn connect_any(
    env: &Env,
    addresses: &[String],
    tried: &[SocketAddr],
) -> Result<Connected, Option<(usize, io::Error)>> {
    let mut attempts = Vec::new();
    for (index, address) in addresses.iter().enumerate() {
        attempts.push(async move {
            match connect_except(env, address, tried).await {
                Ok((to, socket)) => Ok(Connected { index, to, socket }),
                Err(error) => Err(error.map(|error| (index, error))),
            }
        });
    }
    let connected = first_success(env, attempts).await;
    connected.map_err(|errors| errors.into_iter().flatten().min_by_key(|(index, _)| *index))
}

async fn connect_except(
    env: &Env,
    address: &str,
    tried: &[SocketAddr],
) -> Result<(SocketAddr, TcpStream), Option<io::Error>> {
    let resolved = lookup_host(address).await.map_err(Some)?;
    let untried: Vec<SocketAddr> = resolved.filter(|to| !tried.contains(to)).collect();
    let mut attempts = Vec::new();
    for to in alternate_families(untried) {
        attempts.push(async move { TcpStream::connect(to).await.map(|socket| (to, socket)) });
    }
    // The first error is often that this machine has no route for IPv6.
    first_success(env, attempts).await.map_err(|mut errors| errors.pop())
}

/// Alternates between IPv6 and IPv4, starting with the family that the resolver prefers.
fn alternate_families(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, others): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|to| to.is_ipv6() == prefers_ipv6);
    let mut others = others.into_iter();
    let mut ordered = Vec::new();
    for address in preferred {
        ordered.push(address);
        ordered.extend(others.next());
    }
    ordered.extend(others);
    ordered
}

/// Starts each attempt after [`ATTEMPT_DELAY`], or as soon as another has failed. Returns the first success, or all
/// errors in the order in which they occurred.
async fn first_success<T, E>(env: &Env, attempts: Vec<impl Future<Output = Result<T, E>>>) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        let has_more = !waiting.as_slice().is_empty();
        tokio::select! {
            biased;
            finished = running.next() => match finished {
                Some(Ok(value)) => return Ok(value),
                Some(Err(error)) => errors.push(error),
                None => return Err(errors),
            },
            () = env.clock.sleep(ATTEMPT_DELAY), if has_more => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use trellis_env::simulation::Simulation;

    use super::*;

    #[test]
    fn silent_address_delays_the_next_one_briefly_and_a_refused_one_not_at_all() {
        Simulation::run(1, |simulation| async move {
            let env = simulation.node("node").env();
            let attempt = |outcome: Option<Result<u8, u8>>| async move {
                match outcome {
                    Some(outcome) => outcome,
                    None => std::future::pending().await,
                }
            };
            for (outcomes, expected, delays) in [
                (vec![None, Some(Ok(1))], Ok(1), 1),
                (vec![Some(Err(1)), None, Some(Ok(2)), Some(Ok(3))], Ok(2), 1),
                (vec![Some(Err(1)), Some(Err(2))], Err(vec![1, 2]), 0),
                (vec![], Err(vec![]), 0),
            ] {
                let started_at = env.clock.monotonic();
                let attempts: Vec<_> = outcomes.into_iter().map(attempt).collect();
                assert_eq!(first_success(&env, attempts).await, expected);
                let elapsed = env.clock.monotonic() - started_at;
                assert_eq!((elapsed.as_millis() + 50) / ATTEMPT_DELAY.as_millis(), delays);
            }
        });
    }

    #[test]
    fn ipv4_is_tried_second_however_many_ipv6_addresses_there_are() {
        let parse = |addresses: [&str; 4]| addresses.map(|text| text.parse::<SocketAddr>().unwrap()).to_vec();
        assert_eq!(
            alternate_families(parse(["[::1]:1", "[::1]:2", "[::1]:3", "127.0.0.1:4"])),
            parse(["[::1]:1", "127.0.0.1:4", "[::1]:2", "[::1]:3"])
        );
    }
}
