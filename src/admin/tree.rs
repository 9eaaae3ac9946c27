//! The tree for the console: a node, a page of its children, a search below it. Read-only.
//!
//! The caller is treated like any client: it is identified by its address and `Authorization`, and ACLs apply. The tree is read on
//! a thread of its own, at one moment, so that 100,000 children cost no client a turn.

use super::{
    commands::{Fields, refusal, success},
    content::{Answer, json},
    guard::{Denial, HttpCall},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::StatusCode;
use serde_json::{Value, json as value};
use std::{
    collections::BinaryHeap,
    time::{Duration, Instant},
};
use zkfast_storage::snapshot::CANCELLED;
use zkfast_tree::{NodeRef, Reader, acl};
use zkfast_wire::{Id, Perms, SessionId};

/// Children of one page, at most.
const CHILDREN_MAX: usize = 500;
/// Bytes of a node's data that are shown.
pub const DATA_BYTES_MAX: usize = 64 << 10;
/// Nodes that a search finds at most.
const FOUND_MAX: usize = 200;
/// How long a search looks: what it holds back in memory meanwhile is bounded by that.
const SEARCH_MAX: Duration = Duration::from_secs(2);

/// Descendants that are counted for a node, and again for all children of a page: some tens of milliseconds.
const DESCENDANTS_MAX: usize = 2_000_000;

/// The selection to show.
struct Look {
    path: String,
    /// The last name of the page before.
    after: String,
    /// Part of a name.
    wanted: String,
    /// Whether it is looked for in all that lies below.
    is_deep: bool,
}

/// A reader of the tree, and whose rights it has.
pub(super) struct Visitor {
    pub(super) reader: Reader,
    identities: Vec<Id<'static>>,
    skip_acl: bool,
}

/// The tree as the caller may see it.
pub(super) async fn visitor(call: HttpCall<'_>) -> Result<Visitor, (StatusCode, String)> {
    let identities = call.client_identities().map_err(|(status, words)| (status, words.to_owned()))?;
    let mut reader = call.service.reader().await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error))?;
    // It may have to wait for a thread.
    reader.rest();
    Ok(Visitor { reader, identities, skip_acl: call.service.sources.skip_acl })
}

/// `/console/tree?path=/a&after=NAME&find=TEXT&deep=true`.
pub(super) async fn answer(call: HttpCall<'_>) -> Answer {
    let HttpCall { service, query, .. } = call;
    const NAME: &str = "tree";
    let mut visitor = match visitor(call).await {
        Ok(visitor) => visitor,
        Err((status, words)) => return json(status, &refusal(NAME, words)),
    };
    let text = |name| query.get(name).unwrap_or_default().to_owned();
    let look = Look {
        path: Some(text("path")).filter(|path| !path.is_empty()).unwrap_or_else(|| "/".to_owned()),
        after: text("after"),
        wanted: text("find").to_lowercase(),
        is_deep: query.get("deep") == Some("true"),
    };
    match tokio::task::spawn_blocking(move || visitor.look(&look)).await {
        Ok(Ok(mut fields)) => {
            fields.insert("is_writable".to_owned(), service.keys.is_writable.into());
            json(StatusCode::OK, &fields)
        }
        Ok(Err((status, words))) => json(status, &refusal(NAME, words.to_owned())),
        Err(error) => json(StatusCode::INTERNAL_SERVER_ERROR, &refusal(NAME, error.to_string())),
    }
}

impl Visitor {
    pub(super) fn may(&self, node: NodeRef<'_>, wanted: Perms) -> bool {
        self.skip_acl || acl::allowed(node.acl(), wanted, &self.identities)
    }

    /// Called before the first read, and often after it: the pipeline waits for a reader that seems stalled.
    pub(super) fn proceed(&mut self) -> Result<(), Denial> {
        if self.reader.is_cancelled() || !self.reader.rouse() {
            return Err((StatusCode::SERVICE_UNAVAILABLE, CANCELLED));
        }
        self.reader.publish();
        Ok(())
    }

    fn look(&mut self, look: &Look) -> Result<Fields, Denial> {
        self.proceed()?;
        let searches = look.is_deep && !look.wanted.is_empty();
        let searched = searches.then(|| self.search(&look.path, &look.wanted, Instant::now() + SEARCH_MAX));
        self.proceed()?;
        let node = self.reader.node(&look.path).ok_or((StatusCode::NOT_FOUND, "There is no such node."))?;
        let mut fields = Fields::new();
        let mut put = |name: &str, value: Value| drop(fields.insert(name.to_owned(), value));
        put("path", node.path().into());
        let may_read = self.may(node, Perms::READ);
        put("may_read", may_read.into());
        if may_read {
            if let Some((found, is_cut)) = searched {
                put("found", found.into());
                put("is_cut", is_cut.into());
            } else {
                let (children, matching, is_cut) = self.children(node, look);
                put("children", children.into());
                put("matching", matching.into());
                put("is_cut", is_cut.into());
            }
            let (count, has_more) = descendants(node, DESCENDANTS_MAX);
            put("descendants", count.into());
            put("has_more_descendants", has_more.into());
            let data = node.data();
            let shown = data.map(|data| STANDARD.encode(&data[..data.len().min(DATA_BYTES_MAX)]));
            put("data", shown.into());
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

    /// The page behind `after`, sorted by name; how many children match in all, and whether there are more.
    fn children(&self, node: NodeRef<'_>, look: &Look) -> (Vec<Value>, usize, bool) {
        let is_wanted = |name: &&str| look.wanted.is_empty() || name.to_lowercase().contains(&look.wanted);
        let (mut page, mut matching, mut is_cut) = (BinaryHeap::new(), 0, false);
        for name in node.children().filter(is_wanted) {
            matching += 1;
            if name > look.after.as_str() && (!is_cut || page.peek().is_some_and(|last| name < *last)) {
                page.push(name);
                if page.len() > CHILDREN_MAX {
                    page.pop();
                    is_cut = true;
                }
            }
        }
        let names = page.into_sorted_vec();
        let base = if node.is_root() { "" } else { node.path() };
        let mut left = DESCENDANTS_MAX;
        let child = |name: &&str| {
            let child =
                self.reader.node(&format!("{base}/{name}")).filter(|child| self.may(*child, Perms::READ));
            let Some(child) = child else { return value!({ "name": name }) };
            // Those after a huge one still get a share.
            let (stat, (count, has_more)) =
                (child.stat(), descendants(child, left.max(DESCENDANTS_MAX / CHILDREN_MAX)));
            left = left.saturating_sub(count);
            value!({
                "name": name,
                "children": stat.num_children,
                "descendants": count,
                "has_more_descendants": has_more,
                "bytes": stat.data_length,
                "is_ephemeral": stat.ephemeral_owner != SessionId(0),
            })
        };
        (names.iter().map(child).collect(), matching, is_cut)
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
            if child.name().to_lowercase().contains(wanted) {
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

/// How many nodes are below `node`, as `getAllChildrenNumber` counts them, but no more than `limit`; and whether there are more.
fn descendants(node: NodeRef<'_>, limit: usize) -> (usize, bool) {
    let count = node.descendants().take(limit + 1).count();
    (count.min(limit), count > limit)
}

fn stat(node: NodeRef<'_>) -> Value {
    let stat = node.stat();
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
        let mut visitor = Visitor { reader: tree.reader(), identities: Vec::new(), skip_acl: true };
        let in_time = visitor.search("/", "quota", Instant::now() + Duration::from_secs(3600));
        assert_eq!(in_time, (vec!["/zookeeper/quota".to_owned()], false));
        assert_eq!(visitor.search("/", "quota", Instant::now()), (Vec::new(), true));
        let root = visitor.reader.node("/").expect("the root");
        assert_eq!([2, 3, 4].map(|limit| descendants(root, limit)), [(2, true), (3, false), (3, false)]);
    }
}
