//! Probes the other brokers, so that `ottla_cluster::links` also knows the links that carry no fetches. The
//! responses also tell a broker that has lost contact with the controller whether it was replaced.

use ottla_cluster::links::{LinkFault, Traffic};
use ottla_cluster::replica::BrokerStanding;
use ottla_protocol::ids::BrokerId;

use super::{PendingControl, Process};
use crate::env::Env;
use crate::message::{Address, Correlation, Message, Timer};

/// A probe that has not been answered.
pub(super) struct PendingProbe {
    peer: BrokerId,
    is_large: bool,
}

impl Process {
    /// Counts the unanswered probes as failed, and sends the next ones.
    pub(super) fn probe_all(&mut self, env: &mut Env) {
        let now_ms = self.steady_ms(env);
        while let Some((_, probe)) = self.probes.pop_first() {
            self.links.handle_failure(probe.peer, Traffic::Probe, LinkFault::Timeout, now_ms);
        }
        for peer in self.image.serving_brokers().into_keys().filter(|id| *id != self.id) {
            let (correlation, is_large) = (env.correlation(), self.links.is_suspect(peer));
            self.probes.insert(correlation, PendingProbe { peer, is_large });
            env.send(self.address(), peer.0.cast_unsigned(), Message::Probe { correlation, is_large });
        }
        self.wait(env, self.config.silence_ms.unsigned_abs() * 1000, Timer::Probe);
    }

    pub(super) fn answer_probe(&self, env: &mut Env, from: Address, correlation: Correlation) {
        let is_fenced = self.image.broker(BrokerId(from.cast_signed())).is_some_and(|it| it.fenced);
        env.send(self.address(), from, Message::Probed { correlation, is_fenced });
    }

    /// Sends additional probes while heartbeats get no response. Their failures are not counted.
    pub(super) fn ask_peers(&self, env: &mut Env) {
        for peer in self.image.brokers().filter(|it| it.id != self.id) {
            let probe = Message::Probe { correlation: env.correlation(), is_large: false };
            env.send(self.address(), peer.id.0.cast_unsigned(), probe);
        }
    }

    /// Passes this broker's standing to its partitions.
    pub(super) fn update_standing(&mut self, env: &mut Env) {
        let stalled_ms = self.detector.stalled_ms();
        let standing = &self.detector.update(self.steady_ms(env), &self.image).clone();
        if self.detector.stalled_ms() != stalled_ms && self.epoch >= 0 {
            env.trace.count("stalls noticed");
            self.resumed = env.correlation();
            self.controls.retain(|_, control| !matches!(control, PendingControl::Heartbeat(_)));
            self.heartbeat(env);
        }
        if *standing != self.standing {
            env.trace.tell(|| format!("broker {} is {standing:?}", self.id));
            env.trace.count(match standing {
                BrokerStanding::Trusted => "brokers trusted again",
                BrokerStanding::Isolated { .. } => "brokers isolated",
                BrokerStanding::Replaced => "brokers replaced",
            });
            self.standing = standing.clone();
        } else if *standing == BrokerStanding::Trusted {
            return;
        }
        self.partitions.values().for_each(|partition| partition.set_standing(standing));
    }

    pub(super) fn handle_probed(&mut self, from: Address, correlation: Correlation, is_fenced: bool) {
        if self.detector.asks_peers() {
            self.detector.handle_peer_response(BrokerId(from.cast_signed()), is_fenced);
            if !is_fenced && correlation > self.resumed {
                self.detector
                    .handle_peer_confirmation(BrokerId(from.cast_signed()), self.detector.stalled_ms());
            }
        }
        if let Some(probe) = self.probes.remove(&correlation).filter(|it| it.is_large) {
            self.links.handle_success(probe.peer, Traffic::Probe);
        }
    }
}
