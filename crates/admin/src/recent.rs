//! A cache of metrics responses for request floods. A response takes almost 1 ms to build, so 1,000 per second would take a CPU
//! from the clients. Probes, scrapes and scripts stay below the threshold and always get fresh metrics.

use super::content::{Answer, Content};
use http_body_util::Full;
use hyper::{Response, Uri, body::Bytes};
use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

/// More requests than this within 1 s are a flood.
const FLOOD: usize = 200;
/// The oldest cached response that is served during a flood.
const AGE_MAX: Duration = Duration::from_millis(500);
/// The cache's capacity, which exceeds the number of cacheable paths.
const PAGES_MAX: usize = 16;

/// The times of the last requests for metrics, and the last responses. Both are oldest first.
#[derive(Default)]
pub(crate) struct RecentPages {
    requests: VecDeque<Instant>,
    pages: VecDeque<(Uri, Instant, Response<Full<Bytes>>)>,
}

impl RecentPages {
    /// Counts a request, and returns a usable cached response, if any.
    pub(crate) fn find(&mut self, uri: &Uri, now: Instant) -> Option<Answer> {
        self.requests.push_back(now);
        let first = if self.requests.len() > FLOOD { self.requests.pop_front() } else { None }?;
        let (_, made, page) = self.pages.iter().rfind(|(own, ..)| own == uri)?;
        (now - first < Duration::from_secs(1) && now - *made < AGE_MAX)
            .then(|| page.clone().map(Content::Whole))
    }

    /// Caches a response whose metrics were read at `made`.
    pub(crate) fn keep(&mut self, uri: Uri, made: Instant, answer: &Answer) {
        let Content::Whole(body) = answer.body() else { return };
        let mut page = Response::new(body.clone());
        (*page.status_mut(), *page.headers_mut()) = (answer.status(), answer.headers().clone());
        self.pages.retain(|(own, ..)| *own != uri);
        if self.pages.len() == PAGES_MAX {
            self.pages.pop_front();
        }
        self.pages.push_back((uri, made, page));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Danger: a script reads metrics from before its own write, or the metrics freeze during a flood.
    #[test]
    fn page_is_cached_briefly_and_only_under_a_flood() {
        let (uri, start) = (Uri::from_static("/metrics"), Instant::now());
        for (every_ms, expected) in [(10, 2000), (1, FLOOD + 3)] {
            let (mut recent, mut made) = (RecentPages::default(), 0);
            for now in (0..2000).map(|count| start + Duration::from_millis(count * every_ms)) {
                if recent.find(&uri, now).is_none() {
                    recent.keep(uri.clone(), now, &Response::new(Content::Whole(Full::default())));
                    made += 1;
                }
            }
            assert_eq!(made, expected);
        }
    }
}
