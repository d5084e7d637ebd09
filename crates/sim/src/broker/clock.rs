//! A broker's clocks, and its clock guard.

use ottla_cluster::clock_guard::{ClockGuard, GuardedTime, PeerTimes, SystemClocks};

use super::{Broker, Process, WALL_MS};
use crate::env::Env;
use crate::history::History;
use crate::wrong_clock::TOLERATED_SKEW_MS;

/// The clocks of a process, as of the event that it handles.
pub(super) struct Clock {
    guard: ClockGuard,
    pub system: SystemClocks,
    pub time: GuardedTime,
}

impl Clock {
    pub(super) fn start(system: SystemClocks, brokers: u32) -> Self {
        let mut guard = ClockGuard::new(system, brokers as usize - 1, TOLERATED_SKEW_MS);
        Self { time: guard.read(system), guard, system }
    }

    pub(super) fn advance(&mut self, system: SystemClocks) {
        (self.system, self.time) = (system, self.guard.read(system));
    }
}

impl Broker {
    pub(super) fn system_clocks(&self, env: &Env) -> SystemClocks {
        let error_ms = self.config.wrong_clock.map_or(0, |it| it.error_ms(self.address(), env.now_us));
        SystemClocks { wall_ms: WALL_MS + env.now_ms() + self.wall_skew_ms + error_ms, boot_ms: env.now_ms() }
    }
}

impl Process {
    /// The broker's time.
    pub(super) fn wall_ms(&self, env: &Env) -> i64 {
        self.clock.time.now_ms + (env.now_ms() - self.clock.system.boot_ms)
    }

    /// Also checks the guard's promises. At most one broker has a wrong clock, and no run outlasts a grace period.
    pub(super) fn compare_clocks(
        &mut self,
        env: &mut Env,
        history: &mut History,
        peer_times_ms: &[i64],
        confirmed_ms: i64,
    ) {
        let clock = &mut self.clock;
        clock.guard.compare(clock.system, PeerTimes { system_ms: peer_times_ms, confirmed_ms });
        clock.advance(clock.system);
        if clock.time.problem.is_some_and(|it| it.is_certain()) {
            env.trace.count("clocks outvoted");
        }
        let (time, true_ms) = (clock.time, WALL_MS + env.now_ms());
        let is_right = |time_ms: i64| (time_ms - true_ms).abs() <= TOLERATED_SKEW_MS;
        let has_majority = peer_times_ms.len() >= 2 && peer_times_ms.iter().all(|ms| is_right(*ms));
        let broken = if is_right(time.now_ms) {
            let is_confirmed =
                has_majority && is_right(clock.system.wall_ms) && time.now_ms == clock.system.wall_ms;
            (is_confirmed && !time.may_expire_records())
                .then_some("pauses deletion although all clocks are right")
        } else if time.now_ms != clock.system.wall_ms {
            Some("uses neither its system clock nor the right time")
        } else if has_majority {
            Some("uses its system clock although a majority contradicts it")
        } else {
            time.may_expire_records().then_some("may delete records by a wrong clock")
        };
        if let Some(broken) = broken {
            let error_ms = time.now_ms - true_ms;
            history.violate(
                env,
                format!("clock: broker {} {broken}; its time is off by {error_ms} ms", self.id),
            );
        }
    }
}
