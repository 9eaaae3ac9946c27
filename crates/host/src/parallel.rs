//! Work on several servers at once, with a thread for each.

/// Runs `work` for all items in parallel, and returns the results in the order of the items.
pub fn in_parallel<Item: Send, Outcome: Send>(
    items: impl IntoIterator<Item = Item>,
    work: impl Fn(Item) -> Outcome + Sync,
) -> Vec<Outcome> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a panic ends the process")).collect()
    })
}
