//! A connection's replies in the order of their requests, including those that are not ready yet.

use super::{Answer, HeldReply, LaterReply, Reply};
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

/// Wakes a connection's task from whatever it waits for.
#[derive(Debug, Default)]
pub(crate) struct TaskWaker {
    /// The task's waker from its last poll.
    waker: Mutex<Option<Waker>>,
    /// Whether the future of some reply was woken since the replies were last checked.
    reply_woken: AtomicBool,
}

impl TaskWaker {
    /// Called at each poll of the task.
    pub(crate) fn register(&self, waker: &Waker) {
        let mut slot = self.waker.lock().expect("no panic under this lock");
        if !slot.as_ref().is_some_and(|known| known.will_wake(waker)) {
            *slot = Some(waker.clone());
        }
    }

    pub(crate) fn wake(&self) {
        let waker = self.waker.lock().expect("no panic under this lock").clone();
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

/// Records which of a connection's futures was woken, so that the others need not be polled.
#[derive(Debug)]
struct ReplyWaker {
    woken: AtomicBool,
    task: Arc<TaskWaker>,
}

impl Wake for ReplyWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.task.reply_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

enum Waiting {
    Ready { answer: Answer, kind: Kind },
    Later { future: LaterReply, waker: Arc<ReplyWaker>, kind: Kind },
}

/// What a reply waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    LongPoll,
    Acknowledgement,
    Other,
}

/// The replies of one connection that were not passed to the writer yet.
pub(crate) struct WaitingReplies {
    task: Arc<TaskWaker>,
    queue: VecDeque<Waiting>,
    /// Comes after those in the queue, and holds back the next requests.
    held: Option<(HeldReply, Arc<ReplyWaker>)>,
    /// The last one in the queue closes the connection.
    closing: bool,
    /// Some request had no reply.
    is_one_way: bool,
    /// Memory of the ready replies, without what is read from files.
    ready_bytes: usize,
    /// Number of acknowledgements in the queue.
    acknowledgements: usize,
    /// Wakers of completed futures, to be reused. If such a waker is woken late, this costs no more than a poll.
    spare: Vec<Arc<ReplyWaker>>,
}

impl WaitingReplies {
    pub(crate) fn new(task: Arc<TaskWaker>) -> WaitingReplies {
        let (queue, spare) = (VecDeque::new(), Vec::new());
        WaitingReplies {
            task,
            queue,
            held: None,
            closing: false,
            is_one_way: false,
            ready_bytes: 0,
            acknowledgements: 0,
            spare,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len() + usize::from(self.held.is_some())
    }

    /// Number of replies that may take much memory.
    pub(crate) fn len_without_acknowledgements(&self) -> usize {
        self.len() - self.acknowledgements
    }

    /// Memory of ready replies that wait for earlier ones.
    pub(crate) fn ready_bytes(&self) -> usize {
        self.ready_bytes
    }

    /// Whether a reply holds back the next requests.
    pub(crate) fn is_holding(&self) -> bool {
        self.held.is_some() || self.closing
    }

    /// Whether the client sends requests that have no reply.
    pub(crate) fn is_one_way(&self) -> bool {
        self.is_one_way
    }

    /// Adds a reply to the end. If it comes later, polls it for the first time.
    pub(crate) fn push(&mut self, reply: Reply) {
        match reply {
            Reply::Ready(frame) => self.push_ready(Answer::Frame(frame)),
            Reply::Later(future) => self.push_later(future, Kind::Other),
            Reply::LongPoll(future) => self.push_later(future, Kind::LongPoll),
            Reply::Acknowledgement(future) => self.push_later(future, Kind::Acknowledgement),
            Reply::Hold(future) => {
                let waker = self.waker();
                self.hold(future, waker);
            }
            Reply::None => self.is_one_way = true,
            Reply::Close(reason) => {
                self.push_ready(Answer::Close(reason));
                self.closing = true;
            }
        }
    }

    fn push_ready(&mut self, answer: Answer) {
        self.ready_bytes += answer.head_bytes();
        self.queue.push_back(Waiting::Ready { answer, kind: Kind::Other });
    }

    fn push_later(&mut self, mut future: LaterReply, kind: Kind) {
        let waker = self.waker();
        match poll(&mut future, &waker) {
            Poll::Ready(answer) => {
                self.spare.push(waker);
                self.push_ready(answer);
            }
            Poll::Pending => {
                self.acknowledgements += usize::from(kind == Kind::Acknowledgement);
                self.queue.push_back(Waiting::Later { future, waker, kind });
            }
        }
    }

    /// Polls a future that holds back the next requests. When it is ready, adds the reply that it returned.
    fn hold(&mut self, mut future: HeldReply, waker: Arc<ReplyWaker>) {
        match poll(&mut future, &waker) {
            Poll::Ready(reply) => {
                self.spare.push(waker);
                self.push(reply);
            }
            Poll::Pending => self.held = Some((future, waker)),
        }
    }

    fn waker(&mut self) -> Arc<ReplyWaker> {
        let new = || Arc::new(ReplyWaker { woken: AtomicBool::new(false), task: self.task.clone() });
        self.spare.pop().unwrap_or_else(new)
    }

    /// Polls the futures that were woken.
    pub(crate) fn poll_woken(&mut self) {
        if !self.task.reply_woken.swap(false, Ordering::AcqRel) {
            return;
        }
        for waiting in &mut self.queue {
            let Waiting::Later { future, waker, kind } = waiting else { continue };
            if !waker.woken.load(Ordering::Acquire) {
                continue;
            }
            if let Poll::Ready(answer) = poll(future, waker) {
                self.spare.push(waker.clone());
                self.ready_bytes += answer.head_bytes();
                *waiting = Waiting::Ready { answer, kind: *kind };
            }
        }
        if let Some((future, waker)) = self.held.take_if(|(_, waker)| waker.woken.load(Ordering::Acquire)) {
            self.hold(future, waker);
        }
    }

    /// The first reply, if it is ready.
    pub(crate) fn pop_ready(&mut self) -> Option<Answer> {
        match self.queue.pop_front()? {
            Waiting::Ready { answer, kind } => {
                self.ready_bytes -= answer.head_bytes();
                self.acknowledgements -= usize::from(kind == Kind::Acknowledgement);
                Some(answer)
            }
            later @ Waiting::Later { .. } => {
                self.queue.push_front(later);
                None
            }
        }
    }

    pub(crate) fn clear(&mut self) {
        self.drop_from(0);
    }

    /// Drops long polls without a result, unless another reply follows them.
    pub(crate) fn drop_long_polls(&mut self) {
        while self.held.is_none()
            && matches!(self.queue.back(), Some(Waiting::Later { kind: Kind::LongPoll, .. }))
        {
            self.queue.pop_back();
        }
    }

    /// Drops the first reply that is not ready, and all after it.
    pub(crate) fn abandon(&mut self) {
        let ready = self.queue.iter().take_while(|waiting| matches!(waiting, Waiting::Ready { .. })).count();
        self.drop_from(ready);
    }

    fn drop_from(&mut self, first: usize) {
        for dropped in self.queue.drain(first..) {
            let (Waiting::Ready { kind, .. } | Waiting::Later { kind, .. }) = &dropped;
            self.acknowledgements -= usize::from(*kind == Kind::Acknowledgement);
            if let Waiting::Ready { answer, .. } = dropped {
                self.ready_bytes -= answer.head_bytes();
            }
        }
        (self.held, self.closing) = (None, false);
    }
}

fn poll<T>(future: &mut Pin<Box<dyn Future<Output = T> + Send>>, waker: &Arc<ReplyWaker>) -> Poll<T> {
    // Cleared before the poll, so that a wake during the poll is noticed by the next check.
    waker.woken.store(false, Ordering::Release);
    future.as_mut().poll(&mut Context::from_waker(&Waker::from(waker.clone())))
}
