//! Sorted pages of a znode's children, with the sizes of their subtrees.
//!
//! Both take a walk over many znodes, and each open console polls every second. So polls share the recent
//! pages. Sizes that depend on an ACL are shared only by callers with the same identities. The permissions on
//! the znode and its children are checked for each request.

use super::{
    Visitor,
    sizes::{Ranking, SizeOrder, SubtreeSize, measure},
};
use crate::{guard::Denial, metrics::mutex::locked};
use percent_encoding::percent_decode_str;
use std::{
    collections::{BinaryHeap, VecDeque},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};
use zkfast_client::path;
use zkfast_tree::NodeRef;
use zkfast_wire::{Id, Stat, Zxid};

/// The most children on one page.
const CHILDREN_MAX: usize = 500;
/// The most descendants that are counted for a znode, and again for the children of a page. Counting so many
/// takes tens of milliseconds.
const DESCENDANTS_MAX: usize = 2_000_000;
/// An order by size needs all descendants, so it has a limit in time instead. The page waits for 30 s.
const RANKING_MAX: Duration = Duration::from_secs(10);
/// The limits of the cache: the number of pages, and the total size of their names.
const PAGES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 2 << 20;
/// Children that keep changing are listed again after this time, however many consoles poll.
const LIST_EVERY: Duration = Duration::from_millis(500);
/// Counts are kept for this multiple of the time that they took, so counting takes 0.5 % of a CPU.
const COUNT_PAUSE_FACTOR: u32 = 200;
/// A thread that was descheduled while it counted must not freeze the counts. This is the longest
/// pause for each [`DESCENDANTS_MAX`] znodes.
const COUNT_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Selects a page.
#[derive(Clone, PartialEq)]
pub(super) struct PageKey {
    pub(super) path: String,
    /// The last name of the page before.
    pub(super) after: String,
    /// Part of a name, in lower case.
    pub(super) wanted: String,
    /// `None` sorts by name. An order by size has only one page, with the largest children.
    pub(super) order: Option<SizeOrder>,
}

#[derive(Clone)]
pub(super) struct ChildPage {
    /// A child that appeared after the last count has `None`.
    pub(super) children: Vec<(String, Option<SubtreeSize>)>,
    /// The children that match, on all pages.
    pub(super) matching: usize,
    /// More children match than this page has, or their ranking stopped at its time limit.
    pub(super) is_cut: bool,
    pub(super) total: SubtreeSize,
    /// The zxid at which the sizes were counted.
    pub(super) counted_at: Zxid,
    /// The identities for which the sizes hold; `None` if they hold for everybody.
    audience: Option<Vec<Id<'static>>>,
    /// The parent's stat when it was listed.
    parent: Stat,
    listed_at: Instant,
    /// The time from which a poll counts the sizes again.
    count_due: Instant,
}

/// The recent pages, oldest first.
#[derive(Default)]
pub(crate) struct ChildPages(Mutex<VecDeque<(PageKey, Arc<ChildPage>)>>);

impl ChildPages {
    /// The page of a znode that the visitor may read. Only a poll gets one that may be out of date.
    pub(super) fn get(
        &self,
        visitor: &mut Visitor,
        key: &PageKey,
        is_poll: bool,
    ) -> Result<Arc<ChildPage>, Denial> {
        let node = visitor.existing(&key.path)?;
        let (now, stat) = (Instant::now(), node.stat());
        let known = locked(&self.0).iter().rfind(|(own, page)| own == key && page.is_for(visitor)).cloned();
        // A poll reuses the cached page, unless the znode was recreated: the old one's ACL may have been
        // stricter. A page by name is listed again if its children have changed and `LIST_EVERY` has passed.
        let mut page = match known.filter(|(_, page)| is_poll && page.parent.czxid == stat.czxid) {
            Some((_, page)) if key.order.is_some() => page,
            Some((_, page)) if page.parent.pzxid == stat.pzxid || now < page.listed_at + LIST_EVERY => page,
            Some((_, old)) => Arc::new(ChildPage::list(node, key, now).with_counts_of(&old)),
            None if key.order.is_some() => Arc::new(ChildPage::empty(node, now)),
            None => Arc::new(ChildPage::list(node, key, now)),
        };
        if now >= page.count_due {
            Arc::make_mut(&mut page).count(visitor, key)?;
        } else if page.listed_at != now {
            return Ok(page);
        }
        self.keep(visitor, key, &page);
        Ok(page)
    }

    fn keep(&self, visitor: &Visitor, key: &PageKey, page: &Arc<ChildPage>) {
        let mut pages = locked(&self.0);
        pages.retain(|(own, page)| own != key || !page.is_for(visitor));
        pages.push_back((key.clone(), Arc::clone(page)));
        while pages.len() > PAGES_MAX
            || pages.iter().map(|(_, page)| page.name_bytes()).sum::<usize>() > NAME_BYTES_MAX
        {
            pages.pop_front();
        }
    }
}

impl ChildPage {
    fn empty(node: NodeRef<'_>, now: Instant) -> Self {
        Self {
            children: Vec::new(),
            matching: 0,
            is_cut: false,
            total: SubtreeSize::default(),
            counted_at: Zxid(0),
            audience: None,
            parent: node.stat(),
            listed_at: now,
            count_due: now,
        }
    }

    fn list(node: NodeRef<'_>, key: &PageKey, now: Instant) -> Self {
        let (mut page, mut matching, mut is_cut) = (BinaryHeap::new(), 0, false);
        for name in node.children().filter(|name| name_contains(name, &key.wanted)) {
            matching += 1;
            if name > key.after.as_str() && (!is_cut || page.peek().is_some_and(|last| name < *last)) {
                page.push(name);
                if page.len() > CHILDREN_MAX {
                    page.pop();
                    is_cut = true;
                }
            }
        }
        let children = page.into_sorted_vec().into_iter().map(|name| (name.to_owned(), None)).collect();
        Self { children, matching, is_cut, ..Self::empty(node, now) }
    }

    /// Copies the sizes from an older page. Both pages are sorted by name.
    fn with_counts_of(mut self, old: &Self) -> Self {
        for (name, size) in &mut self.children {
            let found = old.children.binary_search_by(|(other, _)| other.cmp(name));
            *size = found.ok().and_then(|index| old.children[index].1);
        }
        let Self { total, counted_at, count_due, .. } = *old;
        Self { total, counted_at, count_due, audience: old.audience.clone(), ..self }
    }

    fn count(&mut self, visitor: &mut Visitor, key: &PageKey) -> Result<(), Denial> {
        let started = Instant::now();
        if let Some(order) = key.order {
            let mut ranking = Ranking::new(order, CHILDREN_MAX, |name| name_contains(name, &key.wanted));
            ranking.count(visitor, &key.path, started + RANKING_MAX)?;
            (self.total, self.matching) = (ranking.total, ranking.matching);
            self.children = ranking.into_children().map(|(name, size)| (name, Some(size))).collect();
            self.is_cut = self.matching > self.children.len() || self.total.is_cut;
        } else {
            self.count_listed(visitor, &key.path)?;
        }
        let mut sizes = self.children.iter().filter_map(|(_, size)| *size).chain([self.total]);
        self.audience = sizes.any(|size| size.is_personal).then(|| visitor.rights.identities.clone());
        self.counted_at = visitor.reader.view();
        let pause_max = COUNT_PAUSE_MAX * (self.total.znodes / DESCENDANTS_MAX).max(1) as u32;
        self.count_due = started + pause_max.min(started.elapsed() * COUNT_PAUSE_FACTOR);
        Ok(())
    }

    fn count_listed(&mut self, visitor: &mut Visitor, parent: &str) -> Result<(), Denial> {
        self.total = measure(visitor, parent, DESCENDANTS_MAX)?;
        let mut left = DESCENDANTS_MAX;
        for (name, size) in &mut self.children {
            // The children after a huge one still get a share.
            let limit = left.max(DESCENDANTS_MAX / CHILDREN_MAX);
            let measured = measure(visitor, &path::child(parent, name), limit)?;
            left = left.saturating_sub(measured.znodes);
            *size = Some(measured).filter(|size| size.znodes > 0);
        }
        Ok(())
    }

    fn is_for(&self, visitor: &Visitor) -> bool {
        self.audience.as_ref().is_none_or(|identities| *identities == visitor.rights.identities)
    }

    fn name_bytes(&self) -> usize {
        self.children.iter().map(|(name, _)| name.len()).sum()
    }
}

/// Whether `name` contains `wanted`, as it is stored or without its percent-encoding.
pub(super) fn name_contains(name: &str, wanted: &str) -> bool {
    wanted.is_empty()
        || name.to_lowercase().contains(wanted)
        || name.contains('%') && percent_decode_str(name).decode_utf8_lossy().to_lowercase().contains(wanted)
}

#[cfg(test)]
mod tests {
    use super::{super::access::VisitorRights, *};
    use zkfast_tree::{Tree, TreeConfig};

    /// Danger: each poll walks all children, or callers fill the memory with pages.
    #[test]
    fn polls_share_a_bounded_number_of_pages() {
        let mut tree = Tree::new(TreeConfig::default());
        let rights = VisitorRights { identities: Vec::new(), skip_acl: true };
        let (mut visitor, pages) = (Visitor { reader: tree.reader(), rights }, ChildPages::default());
        let mut listed = |after: usize, is_poll| {
            let key = PageKey {
                path: "/".to_owned(),
                after: after.to_string(),
                wanted: String::new(),
                order: None,
            };
            pages.get(&mut visitor, &key, is_poll).expect("a page").listed_at
        };
        let first = listed(0, false);
        assert_eq!(listed(0, true), first);
        assert_ne!(listed(0, false), first);
        for after in 0..2 * PAGES_MAX {
            listed(after, true);
        }
        assert_eq!(locked(&pages.0).len(), PAGES_MAX);
    }
}
