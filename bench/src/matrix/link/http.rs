//! Our HTTP API.

use super::feed::{Feed, Update};
use super::translate::{self, text};
use super::web::Web;
use crate::matrix::Result;
use crate::matrix::call::Call;
use crate::matrix::rpc::Rpc;
use bytes::Bytes;
use futures_util::StreamExt as _;
use raft_kv_client::KeyRange;
use raft_kv_etcd_api::etcdserverpb::WatchCreateRequest;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// The fields of all responses and events from which a count follows.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Answer {
    revision: u64,
    #[serde(alias = "changes")]
    items: Vec<IgnoredAny>,
    next: Option<String>,
    deleted: usize,
    existed: bool,
    remaining: u64,
    leader: Option<u64>,
}

pub(super) fn offers(call: &Call) -> bool {
    matches!(call, Call::Receive) || request_line(call).is_some()
}

pub(super) async fn count(web: &Web, call: &Call) -> Result<usize> {
    let (Call::Rpc(rpc), Some(line)) = (call, request_line(call)) else {
        return Err("our HTTP API has no such call".into());
    };
    let value = if let Rpc::Put(put) = rpc { put.value.clone() } else { Bytes::new() };
    let body = web.fetch(&line, value).await?;
    let answer = || serde_json::from_slice::<Answer>(&body);
    Ok(match rpc {
        Rpc::Range(range) if range.range_end.is_empty() => (!body.is_empty()).into(),
        Rpc::Range(range) => {
            let mut page = answer()?;
            let at = (range.revision == 0).then(|| format!("&revision={}", page.revision));
            let (line, mut keys) = (line + &at.unwrap_or_default(), page.items.len());
            while let Some(next) = page.next.filter(|_| range.limit == 0) {
                let body = web.fetch(&format!("{line}&after={next}"), Bytes::new()).await?;
                page = serde_json::from_slice(&body)?;
                keys += page.items.len();
            }
            keys
        }
        Rpc::DeleteRange(_) => answer().map(|it| it.deleted.max(it.existed.into()))?,
        Rpc::LeaseKeepAlive(_) | Rpc::LeaseTimeToLive(_) => (answer()?.remaining > 0).into(),
        Rpc::Status(_) => answer()?.leader.is_some().into(),
        _ => 1,
    })
}

/// Opens a stream of server-sent events. The watch exists when the response begins.
pub(super) async fn watch(web: &Web, watches: &[WatchCreateRequest]) -> Result<Feed> {
    let line = watch_line(watches).ok_or("our HTTP API has no such watch")?;
    let updates = web.lines(&line, Bytes::new()).await?.map(|line| {
        let answer = line?.strip_prefix(b"data:").map(serde_json::from_slice::<Answer>).transpose();
        Ok(Update::Events(answer?.unwrap_or_default().items.len()))
    });
    Ok(Feed::new(updates, 0, None))
}

/// The method and the path of the request that does the same as `call`, if there is one.
fn request_line(call: &Call) -> Option<String> {
    let rpc = match call {
        Call::Rpc(rpc) => rpc,
        Call::Watch(watches) => return watch_line(watches),
        _ => return None,
    };
    Some(match rpc {
        Rpc::Range(it) => {
            let range = translate::plain_range(it)?;
            let parameters = [
                range.revision.map(|revision| format!("revision={revision}")),
                range.limit.map(|limit| format!("limit={limit}")),
                range.keys_only.then(|| "keys_only".to_owned()),
                it.serializable.then(|| "consistency=local".to_owned()),
            ];
            line("GET /v1/kv", &range.keys, parameters)?
        }
        Rpc::Put(it) if it.lease == 0 => format!("PUT /v1/kv/{}", text(&it.key)),
        Rpc::Put(it) => format!("PUT /v1/kv/{}?lease={:x}", text(&it.key), it.lease),
        Rpc::DeleteRange(it) if !it.prev_kv => {
            line("DELETE /v1/kv", &translate::keys(&it.key, &it.range_end), [])?
        }
        Rpc::LeaseKeepAlive(it) => format!("POST /v1/lease/{:x}", it.id),
        Rpc::LeaseRevoke(it) => format!("DELETE /v1/lease/{:x}", it.id),
        Rpc::LeaseTimeToLive(it) if !it.keys => format!("GET /v1/lease/{:x}", it.id),
        Rpc::Status(_) => "GET /v1/status".to_owned(),
        _ => return None,
    })
}

fn watch_line(watches: &[WatchCreateRequest]) -> Option<String> {
    let [watch] = watches else { return None };
    let watch = translate::watch(watch);
    let from = watch.from_revision.map(|revision| format!("from_revision={revision}"));
    line("GET /v1/watch", &watch.keys, [from, watch.previous.then(|| "previous".to_owned())])
}

fn line<const N: usize>(
    start: &str,
    keys: &KeyRange,
    parameters: [Option<String>; N],
) -> Option<String> {
    let prefix = match keys {
        KeyRange::Key(_) => None,
        KeyRange::Prefix(_) => Some("prefix".to_owned()),
        _ => return None,
    };
    let query = Vec::from_iter(prefix.into_iter().chain(parameters.into_iter().flatten()));
    let separator = if query.is_empty() { "" } else { "?" };
    Some(format!("{start}/{}{separator}{}", text(keys.start()), query.join("&")))
}
