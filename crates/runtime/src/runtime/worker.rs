//! A thread that is kept between the runs of a periodic task, because creating one costs more than most runs.

use super::background::BackgroundTasks;
use std::{
    io,
    sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, channel, sync_channel},
};

type Work = Box<dyn FnOnce() + Send>;

/// Runs tasks one after the other. Its thread starts with the first task, and ends with the worker.
#[derive(Debug)]
pub struct Worker {
    name: &'static str,
    tasks: BackgroundTasks,
    queue: Option<Sender<Work>>,
}

/// A task of a [`Worker`]. Nothing is sent on the channel: the end of the task closes it.
#[derive(Debug)]
pub struct WorkerTask(Receiver<()>);

impl Worker {
    pub const fn new(name: &'static str, tasks: BackgroundTasks) -> Self {
        Self { name, tasks, queue: None }
    }

    /// Queues a task. Call this only when the last task has finished, so that tasks do not pile up behind a
    /// hung disk. Fails if the thread cannot be created.
    pub fn start(&mut self, work: impl FnOnce() + Send + 'static) -> io::Result<WorkerTask> {
        let (running, task): (SyncSender<()>, _) = sync_channel(0);
        let work = move || {
            work();
            drop(running);
        };
        if self.tasks.is_simulated() {
            return self.tasks.start(self.name, work).map(|_| WorkerTask(task));
        }
        let queue = match self.queue.take() {
            Some(queue) => queue,
            None => self.spawn()?,
        };
        // After a panic, the next task gets a new thread.
        queue.send(Box::new(work)).map_err(|_| io::Error::other("the thread has ended"))?;
        self.queue = Some(queue);
        Ok(WorkerTask(task))
    }

    fn spawn(&self) -> io::Result<Sender<Work>> {
        let (queue, queued) = channel::<Work>();
        self.tasks.start(self.name, move || {
            super::memory::stay_small();
            queued.into_iter().for_each(|work| work());
        })?;
        Ok(queue)
    }
}

impl WorkerTask {
    pub fn is_finished(&self) -> bool {
        self.0.try_recv() != Err(TryRecvError::Empty)
    }

    pub fn wait(self) {
        let _ = self.0.recv();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::clock::Clock;

    /// Danger: each task gets a new thread, or counts as finished while it runs.
    #[test]
    fn tasks_share_one_thread() {
        let mut worker = Worker::new("test", BackgroundTasks::new(Clock::start()));
        let threads = [(); 2].map(|()| {
            let (sender, receiver) = sync_channel(0);
            let task = worker.start(move || sender.send(std::thread::current().id()).unwrap()).unwrap();
            assert!(!task.is_finished());
            let thread = receiver.recv().unwrap();
            task.wait();
            thread
        });
        assert_eq!(threads[0], threads[1]);
        assert_ne!(threads[0], std::thread::current().id());
    }
}
