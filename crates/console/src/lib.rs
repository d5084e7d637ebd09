//! A web console for an Ottla or Kafka cluster.
