//! An operator who knows only what the waiting servers print, and takes one such step after the other.

use super::site::{SERVICE_MS, Site};

/// A candidate that its voters refuse may wait for them for initLimit, and prints nothing meanwhile.
const MESSAGE_MS: u64 = 30_000;

/// A step that a message names, and its host. The operator takes the first kind that is offered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum AdvisedStep {
    AcceptLoss(usize),
    Start(usize),
    MoveAside(usize),
}

/// The hosts that a text names directly after these words.
pub fn named_after(text: &str, words: &str) -> Vec<usize> {
    let list = text.split_once(words).map_or("", |(_, rest)| rest).split([' ', ',', '.', '\n']);
    let numbers = list.filter(|word| !["server", "and", "or"].contains(word));
    numbers.map_while(|word| word.parse::<usize>().ok()).map(|id| id - 1).collect()
}

fn advised_steps(site: &Site) -> Vec<AdvisedStep> {
    let mut steps = Vec::new();
    for (host, text) in site.advice() {
        steps.extend(named_after(&text, "accept-loss` on ").into_iter().map(AdvisedStep::AcceptLoss));
        steps.extend(named_after(&text, "Start ").into_iter().map(AdvisedStep::Start));
        // The runbook for diverged members has the same step.
        if text.contains("move its version-2 directories aside") || text.starts_with("it has diverged") {
            steps.push(AdvisedStep::MoveAside(host));
        }
    }
    steps.sort();
    steps
}

/// Fails unless the ensemble serves in the end. Until then, each message must name a step that is new.
pub fn follow_until_served(site: &mut Site) {
    site.heal();
    let mut taken = Vec::new();
    while site.await_some(SERVICE_MS, Site::write).is_none() && !site.is_over() {
        site.await_some(MESSAGE_MS, |site| {
            (!advised_steps(site).is_empty() || !site.serving().is_empty()).then_some(())
        });
        let mut steps = advised_steps(site);
        log::info!("advice: {:?}", site.advice());
        let Some(first) = steps.first().copied() else {
            return site.require_service(&format!("a wait names no step: after {taken:?}"));
        };
        steps.retain(|step| std::mem::discriminant(step) == std::mem::discriminant(&first));
        let step = steps[site.world.random.below(steps.len() as u64) as usize];
        log::info!("operator: {step:?}");
        assert!(
            !taken.contains(&step),
            "advice does not help: {step:?} after {taken:?}: {:?}",
            site.advice()
        );
        match step {
            AdvisedStep::AcceptLoss(host) => assert!(site.accept_loss(host), "accept-loss fails: on {host}"),
            AdvisedStep::Start(host) => site.world.resume(host, false),
            AdvisedStep::MoveAside(host) => {
                taken.retain(|earlier| *earlier != AdvisedStep::AcceptLoss(host));
                site.wipe(host);
                site.world.resume(host, false);
            }
        }
        taken.push(step);
    }
}
