//! Connects the metrics with the parts of the broker that they read at a scrape.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_broker_clients::clock::now_ms;
use ottla_broker_clients::limits::METRICS_SERIES_MAX;
use ottla_broker_clients::metrics::budgets::{Level, Limit};
use ottla_broker_clients::metrics::cluster::replicas_behind;
use ottla_broker_clients::metrics::selection::Selection;
use ottla_broker_clients::metrics::{
    ClusterView, DirectorySpace, LedPartition, LogSize, LogsView, NetworkView,
};
use ottla_broker_clients::shell::Shell;
use ottla_broker_coordination::shards::groups::Groups;
use ottla_broker_node::config::effective;
use ottla_broker_records::api::state::State;
use ottla_broker_services::limits::FAULT_RULES_MAX;
use ottla_cluster::image::TopicImage;
use ottla_cluster::limits::{QUOTAS_BYTES_MAX, SETTINGS_BYTES_MAX};
use ottla_coordinator::CoordinatorHandle;
use ottla_partition::PartitionKey;
use ottla_protocol::ids::BrokerId;
use ottla_protocol::text::counted_as;
use ottla_transport::server::{Occupancy, Scarce, Server};

/// Makes the process's health and metrics read the server, the groups, the transactions, the metadata, the logs and the coordinator.
pub(crate) fn connect(shell: &Shell, state: &Arc<State>, server: &Server, handle: &CoordinatorHandle) {
    let stats = server.stats().clone();
    shell.metrics.set_network(move || NetworkView {
        received_bytes: stats.bytes_in(),
        sent_bytes: stats.bytes_out(),
        connections: stats.connections_now(),
        connections_accepted: stats.connections_total(),
        connections_refused: stats.connections_rejected(),
        accept_errors: stats.accept_errors(),
        request_memory_bytes: stats.request_bytes_now(),
    });
    shell.metrics.set_audit_queue(state.authorization.audit.queue().cloned());
    // Weak references, since the state holds the metrics.
    let groups = Arc::downgrade(&state.groups);
    shell.metrics.set_groups(move || groups.upgrade().map(|groups| groups.view()).unwrap_or_default());
    let history = Arc::downgrade(&state.partitions.history);
    shell.metrics.set_traffic(move || history.upgrade().map(|it| it.totals()).unwrap_or_default());
    let history = Arc::downgrade(&state.partitions.history);
    shell.metrics.set_history_evictions(move || history.upgrade().map_or(0, |it| it.evicted_count()));
    let authentication = Arc::downgrade(&state.authentication);
    shell
        .metrics
        .set_unusable_keys(move || authentication.upgrade().map(|it| it.unusable_keys()).unwrap_or_default());
    let transactions = Arc::downgrade(&state.transactions);
    shell.metrics.set_transactions(move || transactions.upgrade().map(|all| all.view()).unwrap_or_default());
    let share_states = Arc::downgrade(&state.share_states);
    shell.metrics.set_share_shards(move || share_states.upgrade().map(|all| all.view()).unwrap_or_default());
    let (images, config) = (state.partitions.images.clone(), state.config.clone());
    let weak_state = Arc::downgrade(state);
    shell.metrics.set_cluster(move || {
        let image = images.borrow().clone();
        let min_isr = |topic: &TopicImage| {
            image.min_insync(effective::topic(&config, &image, &topic.name).min_insync_replicas)
        };
        let mut view = ClusterView::of(&image, BrokerId(config.node_id), now_ms(), min_isr);
        view.links.node_id = config.node_id;
        if let Some(state) = weak_state.upgrade() {
            view.stalled = state.partitions.stalled().len() as u64;
            view.links.to_brokers = state.partitions.replication.broken_links();
            view.links.to_coordinators = state.controller.broken_links();
            let time = state.partitions.logs.clock.read();
            view.is_retention_paused = !time.may_expire_records();
            view.clock_skew_seconds = time.skew_ms.unsigned_abs() / 1000;
        }
        view
    });
    let (images, me) = (state.partitions.images.clone(), BrokerId(state.config.node_id));
    shell.metrics.tiering.set_sizes(move || {
        let image = images.borrow().clone();
        image.tiered_topics().map(|topic| (topic.name.clone(), uploaded_bytes(topic, me))).collect()
    });
    let images = state.partitions.images.clone();
    shell.metrics.zones.set_image(move || images.borrow().clone());
    connect_budgets(state, server);
    connect_health(shell, state, handle);
    let state = Arc::downgrade(state);
    shell.metrics.set_logs(move || {
        let mut view = LogsView::default();
        let Some(state) = state.upgrade() else { return view };
        let (active, mut led) =
            (state.partitions.history.active_partitions(), Selection::new(METRICS_SERIES_MAX));
        let now_ms = now_ms();
        for topic in state.partitions.topics.all() {
            let mut size = LogSize { topic: topic.name.to_string(), partitions: 0, size_bytes: 0 };
            for (_, partition) in topic.partitions() {
                size.partitions += 1;
                let open = partition.with_open_log(|log| log.size_bytes());
                size.size_bytes +=
                    open.unwrap_or_else(|| state.partitions.logs.closed_size_bytes(partition.key()));
                view.partitions_offline += u64::from(partition.has_failed());
                if let Some(open) = partition.open_transactions(now_ms) {
                    let unsigned = |count: i64| u64::try_from(count).unwrap_or(0);
                    view.oldest_transaction_ms = view.oldest_transaction_ms.max(unsigned(open.oldest_ms));
                    view.unstable_records += unsigned(open.unstable_records);
                }
                if let Some((end, lags)) = partition.as_leader().lead_view() {
                    // The log has not been used since the start.
                    let end = if end.0 > 0 {
                        end
                    } else {
                        state.partitions.logs.noted_high_watermark(partition.key())
                    };
                    note_follower_lags(&mut view, lags);
                    if end.0 > 0 {
                        let PartitionKey { topic, topic_id, index } = partition.key().clone();
                        let rank = (active.contains(&(topic_id, index)), open.is_some());
                        led.offer(rank, 1, [LedPartition { topic, index, high_watermark: end.0 }]);
                    }
                }
            }
            view.topics.push(size);
        }
        (view.led, view.led_omitted) = led.finish();
        view.topics.sort_by(|a, b| a.topic.cmp(&b.topic));
        for directory in state.partitions.logs.directories() {
            view.log_dirs_offline += u64::from(directory.failed);
            view.log_dirs.push(DirectorySpace {
                path: directory.path.display().to_string(),
                total_bytes: directory.total_bytes,
                usable_bytes: directory.usable_bytes,
            });
        }
        for journal in state.partitions.logs.journals() {
            view.journal_bytes += journal.size_bytes();
            view.journal_syncs += journal.sync_count();
            view.write_buffer_bytes += journal.buffered_bytes();
        }
        for directory in state.partitions.logs.online() {
            let path = directory.path().display().to_string();
            view.strays.push((path.clone(), directory.strays()));
            view.disks.push((path, directory.pacer().usage()));
        }
        view
    });
}

/// Lists the limits that other crates enforce. The broker's own budgets list themselves.
fn connect_budgets(state: &Arc<State>, server: &Server) {
    let budgets = &state.metrics.budgets;
    for (kind, scarce) in [
        (Limit::CONNECTIONS, Scarce::Connections),
        (Limit::LISTENER_CONNECTIONS, Scarce::ListenerConnections),
        (Limit::ADDRESS_CONNECTIONS, Scarce::AddressConnections),
        (Limit::HANDSHAKES, Scarce::Handshakes),
        (Limit::REQUEST_BYTES, Scarce::RequestMemory),
        (Limit::LOGIN_BYTES, Scarce::LoginMemory),
    ] {
        let occupancy = server.occupancy(scarce);
        budgets.watch(kind, move || {
            let Occupancy { used, most } = occupancy();
            Level::of(used, most)
        });
    }
    budgets.watch_part(Limit::GROUPS_PER_PARTITION, &state.groups, Groups::fullest_shard);
    budgets.watch_part(Limit::PARTITIONS, state, |state| {
        Level::of_owners(state.image().owned_partitions(), state.config.partitions_max)
    });
    budgets.watch_part(Limit::TOPIC_SETTINGS, state, |state| {
        Level::of_owners(state.image().owned_settings_bytes(), SETTINGS_BYTES_MAX)
    });
    budgets.watch_part(Limit::QUOTAS, state, |state| {
        Level::of(state.image().client_quotas().bytes() as u64, QUOTAS_BYTES_MAX as u64)
    });
    budgets.watch_part(Limit::FAULT_RULES, &state.faults, |faults| {
        Level::of(faults.rule_count() as u64, FAULT_RULES_MAX as u64)
    });
    if let Some(queue) = state.authorization.audit.queue() {
        budgets.watch_part(Limit::AUDIT_QUEUE, queue, |queue| {
            let (used, limit) = queue.bytes();
            Level::of(used, limit)
        });
    }
    let limits = state.config.registry.limits;
    let sizes = [
        (Limit::REGISTRY_VERSIONS, limits.schemas),
        (Limit::REGISTRY_SUBJECTS, limits.subjects),
        (Limit::REGISTRY_BYTES, limits.bytes),
    ];
    for (index, (kind, most)) in sizes.into_iter().enumerate() {
        budgets.watch_part(kind, state, move |state| {
            Level::of(state.metrics.registry.size()[index] as u64, most as u64)
        });
    }
}

/// Sets the check whether this process is in sync. If it is a broker and a coordinator, both have to be.
fn connect_health(shell: &Shell, state: &State, handle: &CoordinatorHandle) {
    let (images, me, handle) =
        (state.partitions.images.clone(), BrokerId(state.config.node_id), handle.clone());
    let is_disk_stalled = shell.is_disk_stalled.clone();
    shell.health.set_sync_probe(move || {
        if is_disk_stalled.load(Ordering::Relaxed) {
            return Some("a write or sync in a log directory is stalled".to_owned());
        }
        let image = images.borrow().clone();
        let behind = replicas_behind(&image, me);
        if behind > 0 {
            let replicas = counted_as(behind, "replica on this broker is", "replicas on this broker are");
            return Some(format!("{replicas} not in sync"));
        }
        let lacks = "the coordinator in this process lacks entries of the metadata log, or does not vote yet";
        (handle.is_local() && !handle.is_in_sync(true)).then(|| lacks.to_owned())
    });
}

fn uploaded_bytes(topic: &TopicImage, leader: BrokerId) -> u64 {
    let led = topic.partitions().filter(|(_, partition)| partition.leader == leader);
    led.filter_map(|(index, _)| Some(topic.tier(index)?.uploaded?.bytes)).sum()
}

fn note_follower_lags(view: &mut LogsView, lags: Vec<(BrokerId, u64)>) {
    for (follower, records) in lags {
        let most = view.follower_lag.entry(follower.0).or_default();
        *most = records.max(*most);
    }
}
