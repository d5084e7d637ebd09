//! Java's client and librdkafka authenticate with tickets from MIT's KDC.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use ottla_integration_tests::broker::free_port;
use ottla_integration_tests::program::Program;
use ottla_integration_tests::wait::wait_until;
use ottla_integration_tests::{BrokerOptions, cli, clients};
use tempfile::TempDir;

/// The files of the realm EXAMPLE.TEST, whose KDC listens on loopback.
struct Realm {
    directory: TempDir,
    port: u16,
}

impl Realm {
    fn create() -> Self {
        let realm =
            Self { directory: tempfile::tempdir().expect("a temporary directory"), port: free_port() };
        let (home, address) = (realm.path(""), format!("127.0.0.1:{}", realm.port));
        let conf = format!(
            "[libdefaults]
             default_realm = EXAMPLE.TEST
             dns_lookup_kdc = false
             dns_canonicalize_hostname = false
             qualify_shortname = \"\"
             udp_preference_limit = 1
             [dbmodules]
             db_module_dir = {}/.venv/kdc/kdb
             [realms]
             EXAMPLE.TEST = {{
                 kdc = {address}
                 kdc_listen = {address}
                 kdc_tcp_listen = {address}
                 database_name = {home}principals
                 key_stash_file = {home}stash
             }}\n",
            clients::root().display()
        );
        std::fs::write(realm.path("krb5.conf"), conf).expect("a file");
        realm.run(kdc_program("kdb5_util").args(["create", "-s", "-P", "dummy"]));
        realm
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.directory.path().display())
    }

    fn environment(&self) -> [(&'static str, String); 3] {
        let files =
            [("KRB5_CONFIG", "krb5.conf"), ("KRB5_KDC_PROFILE", "krb5.conf"), ("KRB5CCNAME", "tickets")];
        files.map(|(variable, file)| (variable, self.path(file)))
    }

    fn run(&self, command: &mut Command) -> String {
        let output = command.envs(self.environment()).output().expect("make setup installs it");
        assert!(output.status.success(), "{command:?}: {}", cli::text(&output.stderr));
        cli::text(&output.stdout)
    }

    /// Gives the principal a new key, and appends that to a keytab.
    fn export(&self, principal: &str, keytab: &str, kind: &str) {
        self.run(kdc_program("kadmin.local").args([
            "ktadd",
            "-k",
            &self.path(keytab),
            "-e",
            kind,
            principal,
        ]));
    }

    /// Returns the new principal's `sasl.jaas.config`.
    fn add(&self, principal: &str, keytab: &str) -> String {
        self.run(kdc_program("kadmin.local").args(["addprinc", "-randkey", principal]));
        // The default of FreeIPA.
        self.export(principal, keytab, "aes256-sha2,aes128-sha2,aes256-cts,aes128-cts");
        let options = format!("useKeyTab=true keyTab=\"{}\" principal=\"{principal}\"", self.path(keytab));
        format!("com.sun.security.auth.module.Krb5LoginModule required {options};")
    }
}

fn kdc_program(name: &str) -> Command {
    Command::new(clients::root().join(".venv/kdc/usr/sbin").join(name))
}

#[test]
fn clients_authenticate_by_kerberos_while_keys_are_rotated() {
    const SERVICE: &str = "kafka/localhost";
    let realm = Realm::create();
    let (shop, stranger) = (realm.add("shop/web1", "shop"), realm.add("stranger", "stranger"));
    let _kdc = Program::start(kdc_program("krb5kdc").arg("-n").envs(realm.environment()));
    wait_until(Duration::from_secs(30), "the KDC", || TcpStream::connect(("127.0.0.1", realm.port)).ok());
    let (open, address) = (free_port(), format!("localhost:{}", free_port()));
    let broker = BrokerOptions::default()
        .port(open)
        .environment("KRB5_CONFIG", &realm.path("krb5.conf"))
        .set("listeners", format!("PLAINTEXT://127.0.0.1:{open},SASL_PLAINTEXT://{address}"))
        .set("listener.name.sasl_plaintext.gssapi.sasl.jaas.config", realm.add(SERVICE, "broker"))
        .set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .set("super.users", "User:ANONYMOUS;User:shop")
        .set("group.initial.rebalance.delay.ms", 0)
        .start();
    let settings = [
        ("bootstrap.servers", address.as_str()),
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.kerberos.service.name", "kafka"),
    ];

    let mut java = clients::JavaTries::default();
    java.set_property("java.security.krb5.conf", &realm.path("krb5.conf"));
    for (jaas, expected) in [(&shop, "ok"), (&stranger, "AuthorizationException")] {
        java.add("orders", &[&settings[..], &[("sasl.jaas.config", jaas.as_str())]].concat(), expected);
    }
    java.run();

    let mut kcat = clients::kcat_command();
    kcat.args(settings.map(|(key, value)| format!("-X{key}={value}")));
    kcat.args(["-Xsasl.kerberos.min.time.before.relogin=0", "-b", &address, "-C", "-t", "orders", "-c1"]);
    let renew_tickets =
        || realm.run(Command::new("kinit").args(["-k", "-t", &realm.path("shop"), "shop/web1"]));
    renew_tickets();
    assert_eq!(realm.run(&mut kcat), "java\n");
    for kind in ["aes128-cts", "aes256-cts", "aes128-sha2", "aes256-sha2"] {
        realm.export(SERVICE, "broker", kind);
        realm.run(kdc_program("kadmin.local").args(["setstr", SERVICE, "session_enctypes", kind]));
        renew_tickets();
        assert_eq!(realm.run(&mut kcat), "java\n", "with a new key and a session key of type {kind}");
    }

    realm.export(SERVICE, "elsewhere", "aes256-cts");
    renew_tickets();
    let _refused = Program::start(&mut kcat);
    let cause = "the ticket was issued for version 7, but the keytab has [6, 5, 4, 3, 2]";
    wait_until(Duration::from_secs(30), cause, || {
        cli::rows(&broker, &["errors"]).into_iter().find(|row| row["reason"].to_string().contains(cause))
    });
    let report = cli::said(&broker, &["doctor"]);
    assert!(report.contains(cause) && report.contains("klist -ke"), "{report}");
    assert!(broker.log_text().contains(cause));
}
