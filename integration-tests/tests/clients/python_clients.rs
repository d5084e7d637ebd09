//! Clients of Python and Java, each through its own script: topics, every codec, reading by partition and offset, administration.

use ottla_integration_tests::{Broker, clients};

#[test]
fn confluent_kafka() {
    let broker = Broker::start_default();
    let text = clients::python("confluent.py", &[&broker.bootstrap()]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
}

#[test]
fn kafka_python() {
    let broker = Broker::start_default();
    let text = clients::python("kafka_python.py", &[&broker.bootstrap()]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
}

#[test]
fn aiokafka() {
    let broker = Broker::start_default();
    let text = clients::python("aio.py", &[&broker.bootstrap()]);
    assert!(text.ends_with("all checks hold\n"), "{text}");
}

/// Clients read what the others wrote, including headers, keys, and empty and null values.
#[test]
fn clients_read_each_other() {
    let broker = Broker::start_default();
    let bootstrap = broker.bootstrap();
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        for writer in ["confluent", "kafka-python", "aiokafka"] {
            clients::python("exchange.py", &["write", writer, codec, &bootstrap]);
        }
    }
    clients::run_java("Records", &["write", &bootstrap], "");
    for reader in ["confluent", "kafka-python", "aiokafka"] {
        let text = clients::python("exchange.py", &["read", reader, "all", &bootstrap]);
        assert_eq!(text, "20 topics equal\n");
    }
    assert_eq!(clients::run_java("Records", &["read", &bootstrap], ""), "20 topics equal\n");
}

/// An administrator's queries about brokers, the replicas of partitions, and features.
#[test]
fn administration_of_a_cluster_of_one() {
    let broker = Broker::start_default();
    for client in ["confluent", "kafka-python"] {
        let text = clients::python("cluster_admin.py", &[client, &broker.bootstrap()]);
        assert!(text.ends_with("all checks hold\n"), "{text}");
    }
}
