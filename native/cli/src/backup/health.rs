//! The archiver's health check, for a readiness probe or a monitor.

use crate::error::CliError;
use crate::shared::EXIT_OTHER;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::TokioIo;
use raft_kv_admin::health::ARCHIVE_AGE_MAX;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::time::UnixTime;
use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// For how long one client may hold up the next.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Starts to answer any HTTP request at `address`, one at a time, so that no client can take the
/// archiver's descriptors. `stored_as_of` has the time before which the archive has
/// every write.
pub(super) async fn serve(
    address: &str,
    stored_as_of: watch::Receiver<Option<UnixTime>>,
) -> Result<(), CliError> {
    let listener = TcpListener::bind(address).await.map_err(|error| CliError::Other {
        code: "io",
        message: format!("cannot listen on {address} ({error}); check --health-listen"),
        exit_code: EXIT_OTHER,
    })?;
    tokio::spawn(async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(CLIENT_TIMEOUT).await;
                continue;
            };
            let check = service_fn(|_| {
                let (status, text) = verdict(*stored_as_of.borrow(), wall_time());
                let mut response = Response::new(text);
                *response.status_mut() = status;
                ready(Ok::<_, Infallible>(response))
            });
            let mut server = http1::Builder::new();
            let connection = server.keep_alive(false).serve_connection(TokioIo::new(stream), check);
            let _ = timeout(CLIENT_TIMEOUT, connection).await;
        }
    });
    Ok(())
}

fn verdict(stored_as_of: Option<UnixTime>, now: UnixTime) -> (StatusCode, String) {
    let problem = match stored_as_of.map(|time| now - time) {
        Some(age) if age <= ARCHIVE_AGE_MAX => return (StatusCode::OK, "ok\n".to_owned()),
        Some(age) => format!("the archive may lack the writes of the last {} s", age.as_secs()),
        None => "the archive has no full backup that the log continues".to_owned(),
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("{problem}; read the archiver's log\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archiver_is_ready_only_while_it_stores_the_recent_writes() {
        let now = UnixTime(1 << 50);
        let times = [None, Some(now - 2 * ARCHIVE_AGE_MAX), Some(now - ARCHIVE_AGE_MAX)];
        assert_eq!(times.map(|time| verdict(time, now).0.as_u16()), [503, 503, 200]);
    }
}
