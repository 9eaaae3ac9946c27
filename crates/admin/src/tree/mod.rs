//! The tree for the console: a node, a page of its children with their sizes, a search below it. Read-only.
//!
//! The caller is treated like any client: it is identified by its address and `Authorization`, and ACLs
//! apply. The tree is read on a thread of its own, at one moment, so that listing 100,000 children delays no
//! client.

mod access;
pub(crate) mod history;
mod pages;
mod replies;
mod sizes;
mod walk;

use super::{
    Service, TIMEOUT,
    content::{Answer, HttpError, body_holding, json, json_bytes, json_content},
    guard::{Denial, HttpCall},
    reply::{refusal, success},
};
pub(crate) use access::{Visitor, visitor};
use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::StatusCode;
pub(crate) use pages::ChildPages;
use pages::{PageKey, name_contains};
use replies::{
    ChildListing, ChildRow, EditLimits, ReadableChild, ReadableFields, SizeFields, ZnodeMetadata, ZnodeReply,
};
use sizes::SizeOrder;
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::OwnedSemaphorePermit;
pub(crate) use walk::ReadAccess;
use zkfast_client::path;
use zkfast_tree::NodeRef;
use zkfast_wire::Perms;

/// Every connection may hold a value of this size.
const SMALL_VALUE_BYTES: usize = 64 << 10;
/// The most larger values that are sent or received at once.
pub(crate) const LARGE_VALUES_MAX: usize = 4;
/// The most znodes that a search returns.
const FOUND_MAX: usize = 200;
/// The time limit of a search. It also limits the old znode versions that the search's view keeps in memory.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// The parameters of a request for `/console/tree`.
struct TreeQuery {
    page: PageKey,
    /// Whether to search the whole subtree instead of only the children.
    is_deep: bool,
    /// Whether this is the console's periodic refresh, which accepts a cached page.
    is_poll: bool,
    /// The `data_tag` of the value that the caller already has.
    known_tag: String,
}

/// Waits until a value of this size may be held in memory.
pub(crate) async fn permit_for_value(
    service: &Service,
    bytes: usize,
) -> Result<Option<OwnedSemaphorePermit>, Denial> {
    if bytes <= SMALL_VALUE_BYTES {
        return Ok(None);
    }
    let busy = (StatusCode::TOO_MANY_REQUESTS, "Other large values are under way. Try again in a moment.");
    let permit = tokio::time::timeout(TIMEOUT, Arc::clone(&service.value_permits).acquire_owned()).await;
    permit.map(Result::ok).map_err(|_| busy)
}

/// `/console/tree?path=/a&after=NAME&find=TEXT&sort=name|bytes|znodes&deep=true&poll=true&known=TAG`.
pub(crate) async fn answer(call: HttpCall<'_>) -> Answer {
    show(call).await.unwrap_or_else(|HttpError(status, message)| {
        // The page offers to create a deleted znode again, and needs the limits for that.
        let limits = (status == StatusCode::NOT_FOUND).then(|| edit_limits(call.service));
        json(status, &refusal("tree", message).append(limits))
    })
}

fn edit_limits(service: &Service) -> EditLimits {
    EditLimits { is_writable: service.cfg.admin.is_writable, bytes_max: service.request_bytes_max() }
}

async fn show(call: HttpCall<'_>) -> Result<Answer, HttpError> {
    let mut visitor = visitor(call).await?;
    let text = |name| call.query.get(name).unwrap_or_default().to_owned();
    let path = Some(text("path")).filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned());
    let order = match call.query.get("sort") {
        None | Some("name") => None,
        Some("bytes") => Some(SizeOrder::Bytes),
        Some("znodes") => Some(SizeOrder::Znodes),
        Some(_) => return Err((StatusCode::BAD_REQUEST, "sort must be name, bytes or znodes.").into()),
    };
    let request = TreeQuery {
        page: PageKey { path, after: text("after"), wanted: text("find").to_lowercase(), order },
        is_deep: text("deep") == "true",
        is_poll: text("poll") == "true",
        known_tag: text("known"),
    };
    let service = Arc::clone(call.service);
    let permit = permit_for_value(&service, visitor.bytes_to_send(&request)?).await?;
    let shown = tokio::task::spawn_blocking(move || {
        let znode = visitor.describe(&request, &service.child_pages)?;
        drop(visitor);
        let reply = success("tree").prepend(znode).append(edit_limits(&service));
        Ok(json_content(body_holding(json_bytes(&reply), permit)))
    });
    shown.await.map_err(|_| (StatusCode::INTERNAL_SERVER_ERROR, "The server is stopping."))?
}

impl Visitor {
    fn bytes_to_send(&mut self, request: &TreeQuery) -> Result<usize, Denial> {
        self.keep_reader_active()?;
        let node = self.reader.node(&request.page.path).filter(|node| self.may(*node, Perms::READ));
        let bytes =
            node.filter(|node| data_tag(*node) != request.known_tag).map_or(0, |node| node.data_bytes());
        self.reader.idle();
        Ok(bytes)
    }

    fn describe(&mut self, request: &TreeQuery, pages: &ChildPages) -> Result<ZnodeReply, Denial> {
        self.keep_reader_active()?;
        let PageKey { path, wanted, .. } = &request.page;
        let searches = request.is_deep && !wanted.is_empty();
        let searched = searches.then(|| self.search(path, wanted, Instant::now() + SEARCH_MAX));
        self.keep_reader_active()?;
        let may_read = self.may(self.existing(path)?, Perms::READ);
        let page = may_read.then(|| pages.get(self, &request.page, request.is_poll)).transpose()?;
        let node = self.existing(path)?;
        let readable = page.map(|page| {
            let rows = page.children.iter().filter_map(|(name, size)| {
                let child = self.reader.node(&path::child(path, name))?;
                let readable = self.may(child, Perms::READ).then(|| ReadableChild::of(child, *size));
                Some(ChildRow { name: child.name().to_owned(), readable })
            });
            ReadableFields {
                listing: match searched {
                    Some((found, is_cut)) => ChildListing::Search { found, is_cut },
                    None => ChildListing::Page {
                        children: rows.collect(),
                        matching: page.matching,
                        is_cut: page.is_cut,
                    },
                },
                size: SizeFields::of(node, Some(page.total)),
                ephemerals: page.total.ephemerals,
                counted_at: page.counted_at.to_string(),
                data_tag: data_tag(node),
                data: (data_tag(node) != request.known_tag)
                    .then(|| node.data().map(|data| STANDARD.encode(data))),
            }
        });
        let is_admin = self.may(node, Perms::ADMIN);
        let metadata = (may_read || is_admin).then(|| ZnodeMetadata::of(node, is_admin));
        Ok(ZnodeReply { path: node.path().to_owned(), may_read, readable, metadata })
    }

    /// The paths below `top` whose last component contains `wanted`, and whether there may be more.
    fn search(&mut self, top: &str, wanted: &str, until: Instant) -> (Vec<String>, bool) {
        let mut found = Vec::new();
        self.reader.hold_view(Some(self.reader.view()));
        // The path from `top` to the current znode, each with its last child that was visited.
        let mut open = vec![(top.to_owned(), None::<String>)];
        if !self.reader.node(top).is_some_and(|node| self.may(node, Perms::READ)) {
            open.clear();
        }
        while let Some((parent, last)) = open.last_mut() {
            if self.keep_reader_active().is_err() || found.len() >= FOUND_MAX || Instant::now() >= until {
                return (found, true);
            }
            let Some(child) = self.reader.held_children(parent, last.as_deref()).next() else {
                open.pop();
                continue;
            };
            *last = Some(child.path().to_owned());
            if name_contains(child.name(), wanted) {
                found.push(child.path().to_owned());
            }
            if child.num_children() > 0 && self.may(child, Perms::READ) {
                open.push((child.path().to_owned(), None));
            }
        }
        found.sort_unstable();
        (found, false)
    }
}

/// Changes whenever the data does. It includes the time, because zxids can repeat after a restore.
fn data_tag(node: NodeRef<'_>) -> String {
    let stat = node.stat();
    format!("{}-{}-{}", stat.mzxid, stat.version, stat.mtime_ms)
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_tree::{Tree, TreeConfig};

    /// Danger: a search never checks its time limit, and keeps all versions that are written meanwhile in
    /// memory.
    #[test]
    fn searches_and_counts_end_at_their_limits() {
        let mut tree = Tree::new(TreeConfig::default());
        let rights = access::VisitorRights { identities: Vec::new(), skip_acl: true };
        let mut visitor = Visitor { reader: tree.reader(), rights };
        let in_time = visitor.search("/", "quota", Instant::now() + Duration::from_secs(3600));
        assert_eq!(in_time, (vec!["/zookeeper/quota".to_owned()], false));
        assert_eq!(visitor.search("/", "quota", Instant::now()), (Vec::new(), true));
        let sizes = [2, 3, 4].map(|limit| sizes::measure(&mut visitor, "/", limit).expect("a size"));
        assert_eq!(sizes.map(|size| (size.znodes, size.is_cut)), [(3, true), (4, false), (4, false)]);
        let totals = [3600, 0].map(|seconds| {
            let mut ranking = sizes::Ranking::new(SizeOrder::Znodes, 1, |_| true);
            ranking
                .count(&mut visitor, "/", Instant::now() + Duration::from_secs(seconds))
                .expect("a ranking");
            (ranking.total.znodes, ranking.total.is_cut)
        });
        assert_eq!(totals, [(4, false), (1, true)]);
    }
}
