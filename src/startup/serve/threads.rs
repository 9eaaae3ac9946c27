//! Spawns and joins the threads of the cores.

use crate::{
    clients::ClientCore,
    pipeline::{Pipeline, PipelineThread, StopFlag, WakeSource, Work},
    runtime::{
        lanes::BellEnd,
        placement::{self, Placement},
    },
};
use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};
use zkfast_config::StartError;
use zkfast_host::launch::options::ServeOptions;
use zkfast_storage::LogFailure;

/// The prefix of the names of the client cores' threads.
const CLIENT_CORE: &str = "client-";

/// Starts the pipeline and the client cores. `bell` is the receiving end of the pipeline's eventfd. It is
/// `None` if the pipeline shares one thread with the only client core.
pub(super) fn start_cores(
    options: &ServeOptions,
    placement: &Placement,
    pipeline: Pipeline,
    mut clients: Vec<ClientCore>,
    bell: Option<BellEnd>,
    stop: &Arc<StopFlag>,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let stop = Arc::clone(stop);
    let Some(bell) = bell else {
        let client = clients.pop().expect("there is one client core at least");
        let run = move || run_on_one_thread(pipeline, client, &stop);
        return Ok(vec![start_core("zkfast".to_owned(), placement.cpu(0), run)?]);
    };
    let mut cores = Vec::new();
    let pinned_to = placement.cpu(options.cores - 1);
    let bell = match options.ensemble {
        Some(_) => WakeSource::Member(bell),
        None => WakeSource::Alone(bell.into_sleeper().map_err(StartError::descriptors)?),
    };
    for (thread, name) in
        PipelineThread::pair(pipeline, bell, stop).into_iter().zip(["pipeline", "pipeline-2"])
    {
        cores.push(start_core(name.to_owned(), pinned_to, move || thread.run())?);
    }
    for (index, client) in clients.into_iter().enumerate() {
        cores.push(start_core(format!("{CLIENT_CORE}{index}"), placement.cpu(index), move || {
            client.run();
            Ok(())
        })?);
    }
    Ok(cores)
}

fn start_core(
    name: String,
    cpu: Option<usize>,
    run: impl FnOnce() -> Result<(), LogFailure> + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    let run = move || {
        if let Some(cpu) = cpu {
            placement::pin_to(cpu);
        }
        // An embedding program may unwind. A server that has lost a core would keep its ports and could not be stopped.
        if let Err(failure) = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| std::process::abort()) {
            // Exit before anything else can be acknowledged.
            log::error!(
                "the transaction log failed: {failure}. Nothing after the last completed flush was acknowledged, \
                 unless forceSync=no. The server stops now; check the disk, then start it again."
            );
            std::process::exit(1);
        }
    };
    std::thread::Builder::new().name(name).spawn(run).map_err(StartError::thread)
}

/// Alternates between the pipeline and the only client core.
fn run_on_one_thread(
    mut pipeline: Pipeline,
    mut client: ClientCore,
    stop: &StopFlag,
) -> Result<(), LogFailure> {
    loop {
        match pipeline.work(stop)? {
            Work::Busy => client.turn(Duration::ZERO, || false),
            Work::Idle => client.turn(pipeline.shared_sleep_limit(), || pipeline.may_sleep(stop)),
            Work::Stopped => break,
        }
    }
    while !pipeline.send_stop() || !client.is_stopping() {
        client.turn(Duration::ZERO, || false);
    }
    client.close_all();
    pipeline.finish()
}

/// Joins the threads of the cores, the pipeline's first. The log is closed then, so a client core whose
/// thread gets no CPU is abandoned after 1 s.
pub(super) fn join(cores: Vec<JoinHandle<()>>) -> Result<(), StartError> {
    /// The time between two checks of a client core that has not ended.
    const POLL: Duration = Duration::from_millis(5);
    let mut deadline = None;
    for core in cores {
        if let Some(name) = core.thread().name().filter(|name| name.starts_with(CLIENT_CORE)) {
            let until = *deadline.get_or_insert_with(|| Instant::now() + Duration::from_secs(1));
            while !core.is_finished() && Instant::now() < until {
                std::thread::sleep(POLL);
            }
            if !core.is_finished() {
                log::warn!("{name} does not respond; stopping without it");
                continue;
            }
        }
        core.join().map_err(|_| StartError::thread("it panicked"))?;
    }
    Ok(())
}
