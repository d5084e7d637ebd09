//! Authorities and certificates, made when a test wants them.

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    date_time_ymd,
};

/// Who signs certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// Its own certificate.
    pub pem: String,
}

/// A certificate for these names, and its key.
pub struct Issued {
    /// As PEM.
    pub certificate: String,
    /// As PEM.
    pub key: String,
}

impl Issued {
    /// Both in one text, as Kafka's key stores in PEM have it.
    pub fn store(&self) -> String {
        format!("{}{}", self.key, self.certificate)
    }
}

fn subject(parts: &[(DnType, &str)]) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    for (kind, value) in parts {
        name.push(kind.clone(), *value);
    }
    name
}

impl Authority {
    pub fn new(name: &str) -> Authority {
        let mut params = CertificateParams::default();
        params.distinguished_name = subject(&[(DnType::CommonName, name)]);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // Python verifies strictly, and so requires this extension and the authority's key identifier.
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().unwrap();
        let pem = params.self_signed(&key).unwrap().pem();
        Authority { issuer: Issuer::new(params, key), pem }
    }

    /// For a server that is asked for by these host names and addresses.
    pub fn host(&self, names: &[&str]) -> Issued {
        self.issue(&[(DnType::CommonName, "broker")], names, false)
    }

    /// For a client, whose name begins with the country and ends with its own.
    pub fn client(&self, name: &str) -> Issued {
        let parts = [
            (DnType::CountryName, "CZ"),
            (DnType::OrganizationName, "Ottla, friends"),
            (DnType::CommonName, name),
        ];
        self.issue(&parts, &[], false)
    }

    /// With these names alone, and no subject.
    pub fn nameless(&self, names: &[&str]) -> Issued {
        self.issue(&[], names, false)
    }

    /// As `host`, from a time long past.
    pub fn expired(&self, names: &[&str]) -> Issued {
        self.issue(&[(DnType::CommonName, "broker")], names, true)
    }

    fn issue(&self, parts: &[(DnType, &str)], names: &[&str], is_expired: bool) -> Issued {
        let names: Vec<String> = names.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = subject(parts);
        params.use_authority_key_identifier_extension = true;
        if is_expired {
            (params.not_before, params.not_after) = (date_time_ymd(2001, 1, 1), date_time_ymd(2002, 1, 1));
        }
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        Issued { certificate, key: key.serialize_pem() }
    }
}
