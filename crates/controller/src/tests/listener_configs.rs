//! Settings of single brokers and their listeners, which brokers check before they forward them to the controller.

use ottla_protocol::generated::alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig};
use ottla_protocol::generated::records::ConfigRecord;

use super::Script;

const BROKER: i8 = 4;
const STORE: &str = "listener.name.out.ssl.keystore.location";
const PASSWORD: &str = "listener.name.out.ssl.keystore.password";

#[test]
fn listeners_are_configured_by_themselves() {
    let mut s = Script::with_brokers(1, &[("listener.name.out.sasl.enabled.mechanisms", "PLAIN")]);
    s.alter(BROKER, "1", &[(STORE, 0, Some("/new.p12")), (PASSWORD, 0, Some("sealed:AAAA"))]);
    s.alter(BROKER, "1", &[(PASSWORD, 0, Some("geheim"))]);
    s.alter(BROKER, "1", &[("ssl.keystore.location", 0, Some("/new.p12"))]);
    s.alter(BROKER, "", &[(STORE, 0, Some("/new.p12"))]);
    s.alter(BROKER, "1", &[("listener.name.out.ssl.principal.mapping.rules", 0, Some("DEFAULT"))]);
    s.alter(BROKER, "1", &[("listener.name.out.log.retention.ms", 0, Some("5"))]);
    s.alter(BROKER, "1", &[("listener.name.out.nonsense", 0, Some("5"))]);
    s.alter(BROKER, "1", &[("listener.name.out.sasl.enabled.mechanisms", 2, Some("SCRAM-SHA-512"))]);
    s.alter(BROKER, "", &[("listener.name.out.max.connections", 0, Some("5"))]);
    s.alter(BROKER, "", &[("listeners", 0, Some("OUT://:5"))]);
    s.show();
    s.check(
        r#"4 '1' NONE
        4 '1' INVALID_CONFIG: listener.name.out.ssl.keystore.password is a secret that its broker has not encrypted
        4 '1' INVALID_REQUEST: These security configs can be dynamically updated only per-listener using the listener prefix: ssl.keystore.location
        4 '' INVALID_REQUEST: Cannot update these configs at default cluster level, broker id must be specified: listener.name.out.ssl.keystore.location
        4 '1' INVALID_REQUEST: Cannot update these configs dynamically: listener.name.out.ssl.principal.mapping.rules
        4 '1' INVALID_REQUEST: Cannot update these configs for one listener: listener.name.out.log.retention.ms
        4 '1' INVALID_CONFIG: Unknown broker config name: listener.name.out.nonsense
        4 '1' NONE
        4 '' NONE
        4 '' INVALID_REQUEST: Cannot update these configs at default cluster level, broker id must be specified: listeners
        Broker(BrokerId(1)) {"listener.name.out.sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512", "listener.name.out.ssl.keystore.location": "/new.p12", "listener.name.out.ssl.keystore.password": "sealed:AAAA"}
        Brokers {"listener.name.out.max.connections": "5"}"#,
    );
}

#[test]
fn keys_without_effect_are_accepted_unless_they_promise_a_protection() {
    let mut s = Script::with_brokers(1, &[]);
    let relogin = ("sasl.kerberos.min.time.before.relogin", 0, Some("58000"));
    let protocol = ("listener.name.out.ssl.protocol", 0, Some("TLSv1.2"));
    s.alter(BROKER, "1", &[relogin, protocol, ("ssl.trustmanager.algorithm", 0, Some("PKIX"))]);
    s.alter(BROKER, "", &[("log.preallocate", 0, Some("true")), ("config.providers", 2, Some("env"))]);
    s.alter(BROKER, "", &[relogin]);
    s.alter(BROKER, "", &[("listener.name.out.metric.reporters", 0, Some("our.Reporter"))]);
    s.alter(BROKER, "", &[("log.preallocate", 0, Some("often"))]);
    s.alter(BROKER, "1", &[("principal.builder.class", 0, Some("our.Builder"))]);
    s.alter(BROKER, "1", &[("listener.name.out.ssl.engine.factory.class", 0, Some("our.Factory"))]);
    s.show();
    s.check(
        r#"4 '1' NONE
        4 '' NONE
        4 '' INVALID_REQUEST: Cannot update these configs at default cluster level, broker id must be specified: sasl.kerberos.min.time.before.relogin
        4 '' INVALID_REQUEST: Cannot update these configs at default cluster level, broker id must be specified: listener.name.out.metric.reporters
        4 '' INVALID_CONFIG: Invalid value often for configuration log.preallocate: Expected value to be either true or false
        4 '1' INVALID_CONFIG: principal.builder.class would have no effect: this class does not determine who a client is
        4 '1' INVALID_CONFIG: listener.name.out.ssl.engine.factory.class would have no effect: this class does not set up TLS
        Broker(BrokerId(1)) {"listener.name.out.ssl.protocol": "TLSv1.2", "sasl.kerberos.min.time.before.relogin": "58000", "ssl.trustmanager.algorithm": "PKIX"}
        Brokers {"config.providers": "env", "log.preallocate": "true"}"#,
    );
    replace(&mut s, &[("compression.lz4.level", Some("3"))]);
    replace(&mut s, &[("ssl.provider", Some("BCFIPS"))]);
    s.check(
        "replaced NONE
        replaced INVALID_CONFIG: ssl.provider would have no effect: the TLS of this provider is not used",
    );
}

/// The controller ignores the values of single brokers.
#[test]
fn what_the_controller_decides_by_is_set_for_all_brokers() {
    let mut s = Script::with_brokers(1, &[]);
    s.alter(BROKER, "1", &[("ottla.durability", 0, Some("replicated"))]);
    s.alter(BROKER, "1", &[("min.insync.replicas", 0, Some("2"))]);
    s.alter(BROKER, "1", &[("unclean.leader.election.enable", 0, Some("true"))]);
    s.alter(BROKER, "", &[("min.insync.replicas", 0, Some("2"))]);
    // An earlier version has set this value.
    let set = ConfigRecord {
        resource_type: BROKER,
        resource_name: "1".into(),
        name: "ottla.durability".into(),
        value: Some("replicated".into()),
        ..Default::default()
    };
    s.commit(vec![set.into()]);
    s.alter(BROKER, "1", &[("ottla.durability", 1, None)]);
    s.show();
    s.check(
        r#"4 '1' INVALID_CONFIG: ottla.durability cannot be set on a single broker: set it for all (--entity-default) or on a topic
        4 '1' INVALID_CONFIG: min.insync.replicas cannot be set on a single broker: set it for all (--entity-default) or on a topic
        4 '1' INVALID_CONFIG: unclean.leader.election.enable cannot be set on a single broker: set it for all (--entity-default) or on a topic
        4 '' NONE
        4 '1' NONE
        Brokers {"min.insync.replicas": "2"}"#,
    );
}

fn replace(s: &mut Script, configs: &[(&str, Option<&str>)]) {
    let configs = configs.iter().map(|(name, value)| AlterableConfig {
        name: (*name).into(),
        value: value.map(Into::into),
        ..Default::default()
    });
    let resource = AlterConfigsResource {
        resource_type: BROKER,
        resource_name: "1".into(),
        configs: configs.collect(),
        ..Default::default()
    };
    let request = AlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = s.decide(|controller, _| controller.alter_configs(&request));
    let result = &response.responses[0];
    s.say("replaced", result.error_code, result.error_message.as_ref());
}

/// Tools that only know AlterConfigs send back the result of DescribeConfigs, which contains no secrets. Some also send the values for
/// all brokers.
#[test]
fn whoever_replaces_all_settings_leaves_those_of_listeners() {
    const LEAST: &str = "min.insync.replicas";
    let mut s = Script::with_brokers(1, &[]);
    s.alter(BROKER, "", &[(LEAST, 0, Some("2"))]);
    s.alter(BROKER, "1", &[(STORE, 0, Some("/new.p12")), (PASSWORD, 0, Some("sealed:AAAA"))]);
    s.alter(BROKER, "1", &[("listeners", 0, Some("OUT://:5")), ("log.retention.ms", 0, Some("5"))]);
    let new = ("log.segment.bytes", Some("2000000"));
    replace(&mut s, &[new]);
    let (store, listeners) = ((STORE, Some("/new.p12")), ("listeners", Some("OUT://:5")));
    replace(&mut s, &[store, (PASSWORD, None), listeners, (LEAST, Some("2")), new]);
    replace(&mut s, &[new, (STORE, Some("/other.p12"))]);
    replace(&mut s, &[new, (PASSWORD, Some("geheim"))]);
    replace(&mut s, &[new, ("listeners", None)]);
    replace(&mut s, &[new, (LEAST, Some("3"))]);
    s.show();
    s.check(
        r#"4 '' NONE
        4 '1' NONE
        4 '1' NONE
        replaced NONE
        replaced NONE
        replaced INVALID_REQUEST: listener.name.out.ssl.keystore.location is changed by IncrementalAlterConfigs alone
        replaced INVALID_REQUEST: listener.name.out.ssl.keystore.password is changed by IncrementalAlterConfigs alone
        replaced INVALID_REQUEST: listeners is changed by IncrementalAlterConfigs alone
        replaced INVALID_CONFIG: min.insync.replicas cannot be set on a single broker: set it for all (--entity-default) or on a topic
        Broker(BrokerId(1)) {"listener.name.out.ssl.keystore.location": "/new.p12", "listener.name.out.ssl.keystore.password": "sealed:AAAA", "listeners": "OUT://:5", "log.segment.bytes": "2000000"}
        Brokers {"min.insync.replicas": "2"}"#,
    );
}
