//! Signal handling. SIGTERM and SIGINT stop the server, SIGQUIT logs its state, and SIGHUP reopens its log files after a
//! rotation. On a terminal SIGHUP stops the server, because the terminal has closed.
//!
//! Support scripts send SIGQUIT for a thread dump when a server seems to hang. A dedicated thread receives the signals, so
//! SIGQUIT also works during recovery and while a stop waits for the disk.

use std::{
    io::{self, IsTerminal},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, Sender, channel},
    },
    thread::{self, JoinHandle},
};

use signal_hook::{
    consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM},
    iterator::{Handle, Signals},
};

use super::{logger, state_page::StatePage};
use crate::runtime::{
    audit::{AuditOrder, AuditSender},
    memory,
};

const HANDLED: [i32; 4] = [SIGTERM, SIGINT, SIGQUIT, SIGHUP];

/// Blocks the handled signals in this thread and in the threads that it spawns, so that only a [`SignalWatch`] receives them. While
/// there is none they stay pending, also across an exec.
pub(crate) fn block() {
    change_mask(libc::SIG_BLOCK);
}

#[allow(unsafe_code, reason = "neither std nor rustix has a safe call for the signal mask")]
fn change_mask(how: i32) {
    let mut set = std::mem::MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initialises the set before the other calls read it. The pointer for the old mask may be null.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        for signal in HANDLED {
            libc::sigaddset(set.as_mut_ptr(), signal);
        }
        libc::pthread_sigmask(how, set.as_ptr(), std::ptr::null_mut());
    }
}

pub(crate) enum StopCause {
    /// SIGTERM or SIGINT, by its number.
    Signal(i32),
    /// The program that embeds the server stops it.
    Host,
    /// A restore needs a restart. The callback runs when the server has stopped.
    Restored(Box<dyn FnOnce() + Send>),
}

/// The signals of this process.
pub(crate) struct SignalWatch {
    stop: Sender<StopCause>,
    stops: Receiver<StopCause>,
    page: Arc<OnceLock<StatePage>>,
    audit: Arc<OnceLock<Option<AuditSender>>>,
    is_stop_requested: Arc<AtomicBool>,
    handle: Handle,
    thread: JoinHandle<()>,
}

impl SignalWatch {
    /// Installs the handlers and spawns the signal thread.
    pub(crate) fn start() -> io::Result<Self> {
        let mut signals = Signals::new(HANDLED)?;
        let (handle, is_stop_requested) = (signals.handle(), Arc::default());
        let (stop, stops) = channel();
        let signalled = stop.clone();
        let page = Arc::new(OnceLock::<StatePage>::new());
        let audit = Arc::new(OnceLock::<Option<AuditSender>>::new());
        let (shown_page, audit_log) = (Arc::clone(&page), Arc::clone(&audit));
        let has_terminal = io::stdin().is_terminal() || io::stderr().is_terminal();
        for signal in [SIGTERM, SIGINT].into_iter().chain(has_terminal.then_some(SIGHUP)) {
            signal_hook::flag::register(signal, Arc::clone(&is_stop_requested))?;
        }
        let thread = thread::Builder::new().name("signals".to_owned()).spawn(move || {
            memory::stay_small();
            change_mask(libc::SIG_UNBLOCK);
            for signal in signals.forever() {
                match signal {
                    SIGQUIT => {
                        logger::log_requested(&shown_page.get().map_or_else(StatePage::of_start, StatePage::render))
                    }
                    SIGHUP if !has_terminal => {
                        logger::reopen();
                        if let Some(Some(audit)) = audit_log.get() && !audit.order(AuditOrder::Reopen) {
                            log::error!("the audit log is blocked and was not reopened: still logging to its old file. Check its disk");
                        }
                    }
                    _ => {
                        // The send fails only when the process is exiting anyway.
                        let _ = signalled.send(StopCause::Signal(signal));
                    }
                }
            }
        })?;
        Ok(Self { stop, stops, page, audit, is_stop_requested, handle, thread })
    }

    /// Ends the thread, and returns whether any signal has requested a stop.
    pub(crate) fn finish_and_check_stop(self) -> bool {
        self.handle.close();
        // The join cannot fail, because a panic aborts the process.
        let _ = self.thread.join();
        self.is_stop_requested.load(Ordering::SeqCst)
    }

    /// Sets the page that SIGQUIT logs.
    pub(crate) fn set_state_page(&self, page: StatePage) {
        let _ = self.page.set(page);
    }

    /// Makes SIGHUP reopen the audit log too.
    pub(crate) fn set_audit_log(&self, audit: Option<AuditSender>) {
        let _ = self.audit.set(audit);
    }

    /// A sender that stops the server without a signal.
    pub(crate) fn stopper(&self) -> Sender<StopCause> {
        self.stop.clone()
    }

    pub(crate) fn await_stop(&self) -> StopCause {
        self.stops.recv().expect("`self.stop` keeps the channel open")
    }
}
