use super::*;
use std::sync::atomic::AtomicUsize;
use std::task::Wake;

/// Counts how often it was woken.
#[derive(Default)]
struct Task(AtomicUsize);

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn room_wakes_who_waited_longest_and_who_finds_some_the_next() {
    let stats = Arc::new(ServerStats::default());
    let memories = MemoryBudgets::new(BufferPool::new(0), &stats, Some(100));
    let memory = memories.of(ConnectionClass::Clients);
    let share = memory.share_of(ClientKey::User("alice".into()));
    let full = FrameBuffer::copied(&share, &[0; 100]);
    let tasks: Vec<Arc<Task>> = (0..3 * WOKEN_MAX).map(|_| Arc::default()).collect();
    let admits = |task: &Arc<Task>| share.admits(&Waker::from(task.clone()));
    // However often a task asks, it is woken once.
    assert!(!tasks.iter().chain(&tasks).any(admits));
    let woken = || tasks.iter().take_while(|task| task.0.load(Ordering::Relaxed) == 1).count();
    assert_eq!(woken(), 0);
    drop(full);
    assert_eq!(woken(), WOKEN_MAX);
    assert!(admits(&tasks[0]));
    assert_eq!(woken(), 2 * WOKEN_MAX);
    memory.wake_all();
    assert_eq!(woken(), 3 * WOKEN_MAX);
}

#[test]
fn whatever_one_has_taken_half_is_left_to_others() {
    let memories = MemoryBudgets::new(BufferPool::new(0), &Arc::default(), Some(100));
    let memory = memories.of(ConnectionClass::Clients);
    let [eve, alice, bob] =
        ["eve", "alice", "bob"].map(|client| memory.share_of(ClientKey::User(client.into())));
    let take = |share: &Arc<ClientShare>, bytes| FrameBuffer::copied(share, &vec![0; bytes]);
    let admits = |share: &Arc<ClientShare>| share.admits(Waker::noop());
    let first = take(&eve, 99);
    assert!(admits(&eve), "a single client may have all");
    let replies = take(&eve, 300);
    assert!(!admits(&eve));
    let some = take(&alice, 24);
    // For new frames, and for the rest of unfinished ones.
    let (mut first_right, mut second_right) = (None, None);
    assert!(admits(&bob) && bob.admits_rest(&mut first_right, Waker::noop()));
    assert!(first_right.is_none(), "there was room");
    let more = take(&alice, 26);
    assert!(!admits(&bob) && !admits(&alice), "more than half is not left");
    assert!(bob.admits_rest(&mut first_right, Waker::noop()) && first_right.is_some());
    assert!(!alice.admits_rest(&mut second_right, Waker::noop()), "one at a time");
    drop((first, replies));
    assert!(admits(&eve) && admits(&alice));
    assert_eq!(memory.excess_bytes.load(Ordering::SeqCst), 0);
    drop((some, more, first_right, eve, alice, bob));
    assert_eq!(memory.shares.count(), 0);
}

#[test]
fn what_is_given_back_wakes_those_whom_it_is_for() {
    let memories = MemoryBudgets::new(BufferPool::new(0), &Arc::default(), Some(100));
    let memory = memories.of(ConnectionClass::Clients);
    let [eve, alice, bob] =
        ["eve", "alice", "bob"].map(|client| memory.share_of(ClientKey::User(client.into())));
    let take = |share: &Arc<ClientShare>, bytes| FrameBuffer::copied(share, &vec![0; bytes]);
    let admits = |share: &Arc<ClientShare>, task: &Arc<Task>| share.admits(&Waker::from(task.clone()));
    let [early, late] = [(); 2].map(|()| [(); WOKEN_MAX].map(|()| Arc::<Task>::default()));
    let others = [(); 2].map(|()| Arc::<Task>::default());
    let is_woken = |task: &&Arc<Task>| task.0.load(Ordering::Relaxed) > 0;
    let woken = || [&early[..], &late, &others].map(|tasks| tasks.iter().filter(is_woken).count());
    let _unread = take(&eve, 300);
    assert!(!early.iter().any(|task| admits(&eve, task)));
    // More than half, so that alice has to wait like the others.
    let (_some, more) = (take(&alice, 40), take(&alice, 20));
    assert!(!late.iter().any(|task| admits(&eve, task)));
    assert!(!admits(&alice, &others[0]) && !admits(&bob, &others[1]));
    assert_eq!(woken(), [0, 0, 0]);
    drop(more);
    assert_eq!(woken(), [0, WOKEN_MAX, 0], "others had room when the early ones came");
    assert!(!admits(&eve, &late[0]));
    assert_eq!(woken(), [0, WOKEN_MAX, 2], "the room was not for eve");
    assert!(admits(&alice, &others[0]) && admits(&bob, &others[1]));
}
