use std::collections::BTreeMap;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use billing::{Balance, Payment};
use ottla_client_sdk::typed::Json;
use ottla_client_sdk::{Client, NewTopic, Position, Producer, Record};
use ottla_test::{Broker, Cluster};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

/// A process of the service. Dropping it sends SIGKILL.
struct Instance(Child);

impl Instance {
    fn start(brokers: &str, name: &str) -> Result<Instance> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_billing"));
        Ok(Instance(command.env("OTTLA_BOOTSTRAP", brokers).env("BILLING_INSTANCE", name).spawn()?))
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).expect("it ends");
    }
}

/// Sends payments, and knows which balances they add up to.
struct Customers {
    client: Client,
    producer: Producer,
    expected: BTreeMap<String, Balance>,
}

impl Customers {
    async fn connect(brokers: &str) -> Result<Customers> {
        let client = Client::connect(brokers).await?;
        for topic in ["payments", "payments.dlq", "balances"] {
            client.admin().create_topic(&NewTopic::new(topic).partitions(4)).await?;
        }
        Ok(Customers { producer: client.producer().start().await?, client, expected: BTreeMap::new() })
    }

    async fn pay(&mut self, count: i64) -> Result {
        for number in 0..count {
            let (account, cents) = (format!("account-{}", number % 37), number * 7 - 500);
            let value = Json::encode(&Payment { cents })?;
            let _delivery = self.producer.send(Record::to("payments").key(&account).value(&value)).await?;
            let balance = self.expected.entry(account).or_default();
            *balance = Balance { cents: balance.cents + cents, payments: balance.payments + 1 };
        }
        self.producer.flush().await;
        Ok(())
    }

    /// Waits for one new balance for each payment, and compares the last ones.
    async fn check_sums(&self) -> Result {
        let (mut consumer, mut found) = (self.client.consumer().start()?, BTreeMap::<_, Balance>::new());
        consumer.assign_topic("balances", Position::Beginning).await?;
        let deadline = Instant::now() + Duration::from_secs(120);
        for _ in 0..self.expected.values().map(|balance| balance.payments).sum() {
            let record = tokio::time::timeout_at(deadline.into(), consumer.recv()).await??;
            let balance: Balance = Json::decode_value(&record)?.ok_or("a tombstone")?;
            let account = String::from_utf8(record.key().ok_or("no key")?.to_vec())?;
            let before = found.insert(account, balance).unwrap_or_default();
            assert_eq!(balance.payments, before.payments + 1);
        }
        assert_eq!(found, self.expected);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sums_are_exact_after_kills_of_instances_and_brokers() -> Result {
    let mut cluster = Cluster::start_with(&[("broker.session.timeout.ms", "3000")])?;
    let brokers = cluster.address().to_owned();
    let mut customers = Customers::connect(&brokers).await?;
    let mut instances =
        BTreeMap::from([("a", Instance::start(&brokers, "a")?), ("b", Instance::start(&brokers, "b")?)]);
    for (node, name) in [(1, "a"), (2, "b"), (3, "a")] {
        // The kills come while the service is at work on these payments.
        customers.pay(3000).await?;
        cluster.kill_node(node)?;
        instances.remove(name);
        customers.pay(500).await?;
        instances.insert(name, Instance::start(&brokers, name)?);
        customers.check_sums().await?;
        cluster.start_node(node)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_garbled_payment_goes_to_the_dead_letter_topic() -> Result {
    let broker = Broker::start()?;
    let mut customers = Customers::connect(broker.address()).await?;
    let _instance = Instance::start(broker.address(), "a")?;
    customers.producer.send(Record::to("payments").key("account-0").value("three euros")).await?.await?;
    customers.pay(2).await?;
    customers.check_sums().await?;

    let (mut consumer, mut values) = (customers.client.consumer().start()?, Vec::new());
    consumer.assign_topic("payments.dlq", Position::Beginning).await?;
    let keep = |record: ottla_client_sdk::ConsumerRecord| -> Result {
        values.extend(record.value_bytes());
        Ok(())
    };
    consumer.read_to_end(keep).await?;
    assert_eq!(values, ["three euros"]);
    Ok(())
}
