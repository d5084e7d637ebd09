//! The client crate against Apache Kafka.

use futures_util::future::join_all;
use ottla_integration_tests::kafka::Kafka;
use ottla_integration_tests::sdk::{QUICK_GROUPS, Rebalancing, client, concurrent, run, subscriptions};

#[test]
fn concurrent_consumers_and_changes_of_subscriptions_work_with_kafka() {
    let kafka = Kafka::start_briefly(QUICK_GROUPS);
    let address = kafka.address().to_string();
    run(join_all(Rebalancing::ALL.map(|it| subscriptions::a_member_follows_its_subscription(&address, it))));
    run(async {
        let client = client(&address).await;
        join_all(Rebalancing::ALL.map(|it| concurrent::kills_and_rebalances_lose_nothing(&client, it))).await;
    });
}
