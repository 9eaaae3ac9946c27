//! The tree for the console: a node, a page of its children with their sizes, a search below it. Read-only.
//!
//! The caller is treated like any client: it is identified by its address and `Authorization`, and ACLs apply. The tree is read on
//! a thread of its own, at one moment, so that 100,000 children cost no client a turn.

mod access;
pub(crate) mod history;
mod pages;
mod sizes;
mod walk;

use super::{
    Service, TIMEOUT,
    commands::{Fields, fields_of, refusal, success},
    content::{Answer, json, private_json},
    guard::{Denial, HttpCall},
};
pub(crate) use access::{Visitor, visitor};
use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::StatusCode;
pub(crate) use pages::ChildPages;
use pages::{PageKey, has_part};
use serde_json::{Value, json as value};
use sizes::{SizeOrder, SubtreeSize};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::OwnedSemaphorePermit;
pub(crate) use walk::ReadAccess;
use zkfast_client::path;
use zkfast_tree::{NodeRef, acl, owned::Owner};
use zkfast_wire::{Perms, SessionId};

/// Every connection may hold a value of this size.
const SMALL_VALUE_BYTES: usize = 64 << 10;
/// Larger values that are sent or received at once.
pub(crate) const LARGE_VALUES_MAX: usize = 4;
/// Nodes that a search finds at most.
const FOUND_MAX: usize = 200;
/// How long a search looks: what it holds back in memory meanwhile is bounded by that.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// The selection to show.
struct Look {
    page: PageKey,
    /// Whether the name is looked for in all that lies below.
    is_deep: bool,
    is_poll: bool,
    /// The `data_tag` of the value that the caller already has.
    known: String,
}

/// Waits until a value of this size may be held in memory.
pub(crate) async fn room_for_value(
    service: &Service,
    bytes: usize,
) -> Result<Option<OwnedSemaphorePermit>, Denial> {
    if bytes <= SMALL_VALUE_BYTES {
        return Ok(None);
    }
    let busy = (StatusCode::TOO_MANY_REQUESTS, "Other large values are under way. Try again in a moment.");
    let permit = tokio::time::timeout(TIMEOUT, Arc::clone(&service.large_values).acquire_owned()).await;
    permit.map(Result::ok).map_err(|_| busy)
}

/// `/console/tree?path=/a&after=NAME&find=TEXT&sort=name|bytes|znodes&deep=true&poll=true&known=TAG`.
pub(crate) async fn answer(call: HttpCall<'_>) -> Answer {
    let shown = match visitor(call).await {
        Ok(visitor) => show(call, visitor).await.map_err(|(status, words)| (status, words.to_owned())),
        Err(denial) => Err(denial),
    };
    shown.unwrap_or_else(|(status, words)| {
        let mut fields = refusal("tree", words);
        // The page offers to create a deleted znode again.
        fields.extend(editor_settings(call.service).into_iter().filter(|_| status == StatusCode::NOT_FOUND));
        json(status, &fields)
    })
}

fn editor_settings(service: &Service) -> [(String, Value); 2] {
    [
        ("is_writable".to_owned(), service.keys.is_writable.into()),
        ("bytes_max".to_owned(), service.request_bytes_max().into()),
    ]
}

async fn show(call: HttpCall<'_>, mut visitor: Visitor) -> Result<Answer, Denial> {
    let text = |name| call.query.get(name).unwrap_or_default().to_owned();
    let path = Some(text("path")).filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned());
    let order = match call.query.get("sort") {
        None | Some("name") => None,
        Some("bytes") => Some(SizeOrder::Bytes),
        Some("znodes") => Some(SizeOrder::Znodes),
        Some(_) => return Err((StatusCode::BAD_REQUEST, "sort must be name, bytes or znodes.")),
    };
    let look = Look {
        page: PageKey { path, after: text("after"), wanted: text("find").to_lowercase(), order },
        is_deep: text("deep") == "true",
        is_poll: text("poll") == "true",
        known: text("known"),
    };
    let service = Arc::clone(call.service);
    let room = room_for_value(&service, visitor.bytes_to_send(&look)?).await?;
    let shown = tokio::task::spawn_blocking(move || {
        let mut fields = visitor.look(&look, &service.child_pages)?;
        drop(visitor);
        fields.extend(editor_settings(&service));
        Ok(private_json(&fields, room))
    });
    shown.await.map_err(|_| (StatusCode::INTERNAL_SERVER_ERROR, "The server is stopping."))?
}

impl Visitor {
    fn bytes_to_send(&mut self, look: &Look) -> Result<usize, Denial> {
        self.proceed()?;
        let node = self.reader.node(&look.page.path).filter(|node| self.may(*node, Perms::READ));
        let bytes = node.filter(|node| data_tag(*node) != look.known).map_or(0, |node| node.data_bytes());
        self.reader.rest();
        Ok(bytes)
    }

    fn look(&mut self, look: &Look, pages: &ChildPages) -> Result<Fields, Denial> {
        self.proceed()?;
        let PageKey { path, wanted, .. } = &look.page;
        let searches = look.is_deep && !wanted.is_empty();
        let searched = searches.then(|| self.search(path, wanted, Instant::now() + SEARCH_MAX));
        self.proceed()?;
        let may_read = self.may(self.existing(path)?, Perms::READ);
        let page = may_read.then(|| pages.get(self, &look.page, look.is_poll)).transpose()?;
        let node = self.existing(path)?;
        let mut fields = Fields::new();
        let mut put = |name: &str, value: Value| drop(fields.insert(name.to_owned(), value));
        put("path", node.path().into());
        put("may_read", may_read.into());
        if let Some(page) = page {
            if let Some((found, is_cut)) = searched {
                put("found", found.into());
                put("is_cut", is_cut.into());
            } else {
                let rows = page.children.iter().filter_map(|(name, size)| {
                    Some(self.child_row(self.reader.node(&path::child(path, name))?, *size))
                });
                put("children", rows.collect());
                put("matching", page.matching.into());
                put("is_cut", page.is_cut.into());
            }
            size_fields(node, Some(page.total)).into_iter().for_each(|(name, value)| put(&name, value));
            put("ephemerals", page.total.ephemerals.into());
            put("counted_at", page.counted_at.to_string().into());
            put("data_tag", data_tag(node).into());
            if data_tag(node) != look.known {
                put("data", node.data().map(|data| STANDARD.encode(data)).into());
            }
        }
        if may_read || self.may(node, Perms::ADMIN) {
            let is_admin = self.may(node, Perms::ADMIN);
            let entries = node.acl().iter().map(|entry| {
                let entry = if is_admin { entry.clone() } else { acl::masked(entry) };
                value!({ "scheme": entry.id.scheme, "id": entry.id.id, "perms": entry.perms.0 })
            });
            // What `exists` or `getACL` would answer.
            put("stat", stat(node));
            put("acl", entries.collect());
        }
        fields.extend(success("tree"));
        Ok(fields)
    }

    fn child_row(&self, child: NodeRef<'_>, size: Option<SubtreeSize>) -> Value {
        if !self.may(child, Perms::READ) {
            return value!({ "name": child.name() });
        }
        let stat = child.stat();
        let mut row = fields_of(value!({
            "name": child.name(),
            "children": stat.num_children,
            "bytes": stat.data_length,
            "is_ephemeral": stat.ephemeral_owner != SessionId(0),
            "kind": kind(child),
        }));
        row.extend(size_fields(child, size));
        row.into()
    }

    /// Paths below `top` whose last name has `wanted` in it, and whether there may be more.
    fn search(&mut self, top: &str, wanted: &str, until: Instant) -> (Vec<String>, bool) {
        let mut found = Vec::new();
        self.reader.hold_view(Some(self.reader.view()));
        // The path from `top` to the current znode, each with its last child that was visited.
        let mut open = vec![(top.to_owned(), None::<String>)];
        if !self.reader.node(top).is_some_and(|node| self.may(node, Perms::READ)) {
            open.clear();
        }
        while let Some((parent, last)) = open.last_mut() {
            if self.proceed().is_err() || found.len() >= FOUND_MAX || Instant::now() >= until {
                return (found, true);
            }
            let Some(child) = self.reader.held_children(parent, last.as_deref()).next() else {
                open.pop();
                continue;
            };
            *last = Some(child.path().to_owned());
            if has_part(child.name(), wanted) {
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

/// The size of a subtree. The count may be older than `node`, or missing.
fn size_fields(node: NodeRef<'_>, size: Option<SubtreeSize>) -> Fields {
    let children = node.num_children() as usize;
    let uncounted = SubtreeSize { is_cut: children > 0, ..SubtreeSize::default() };
    let size = size.filter(|_| children > 0).unwrap_or(uncounted);
    fields_of(value!({
        "descendants": size.znodes.saturating_sub(1).max(children),
        "has_more_descendants": size.is_cut,
        "subtree_bytes": size.bytes.max(node.data_bytes() as u64),
        "has_unreadable": size.has_unreadable,
    }))
}

/// Changes whenever the data does. It includes the time, because zxids can repeat after a restore.
fn data_tag(node: NodeRef<'_>) -> String {
    let stat = node.stat();
    format!("{}-{}-{}", stat.mzxid, stat.version, stat.mtime_ms)
}

fn kind(node: NodeRef<'_>) -> &'static str {
    match node.owner() {
        Owner::Nobody => "persistent",
        Owner::Session(_) => "ephemeral",
        Owner::Container => "container",
        Owner::Ttl(_) => "TTL",
    }
}

fn stat(node: NodeRef<'_>) -> Value {
    let stat = node.stat();
    let ttl_ms = if let Owner::Ttl(ms) = node.owner() { Some(ms) } else { None };
    // Send 64-bit integers as strings, because JavaScript numbers cannot hold them.
    value!({
        "czxid": stat.czxid.to_string(),
        "mzxid": stat.mzxid.to_string(),
        "pzxid": stat.pzxid.to_string(),
        "ctime": stat.ctime_ms,
        "mtime": stat.mtime_ms,
        "version": stat.version,
        "cversion": stat.cversion,
        "aversion": stat.aversion,
        "ephemeral_owner": stat.ephemeral_owner.to_string(),
        "data_length": stat.data_length,
        "num_children": stat.num_children,
        "kind": kind(node),
        "ttl_ms": ttl_ms,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use zkfast_tree::{Tree, TreeConfig};

    /// Danger: in a tree of some shape a search never looks at the clock, and all that is written meanwhile stays in memory.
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
