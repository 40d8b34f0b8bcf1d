use super::*;
use crate::config::{Address, Config, merchants};
use crate::secret::Kek;
use crate::tls::{self, Credentials, Identity, Role};
use rustls::pki_types::{CertificateDer, UnixTime, pem::PemObject};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

fn options(dir: &Path, sites: u16) -> InitOptions {
    InitOptions {
        cell: Default::default(),
        dir: dir.to_owned(),
        sites,
        merchants: 40,
        port_base: 7400,
        witness: false,
        force: false,
    }
}

fn certificate(dir: &Path, name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(dir.join("certs").join(format!("{name}.pem"))).unwrap()
}

#[test]
fn generated_files_load() {
    for sites in [1, 3] {
        let dir = tempfile::tempdir().unwrap();
        init(&options(dir.path(), sites)).unwrap();
        for site in 1..=sites {
            let config = Config::load(&dir.path().join(format!("site-{site}.toml"))).unwrap();
            assert_eq!((config.site, config.sites.len()), (site, usize::from(sites)));
            assert_eq!(Address::from(config.gateway.listen), config.this_site().gateway);
            assert!(!config.gateway.card_like_tokens && !config.gateway.card_like_texts);
            assert!(!config.log.create && FirstStart::find(&config, now_s()).is_some());
            assert!(config.levels().namespace.is_set());
            assert!(config.keys.kek.starts_with(dir.path()));
            let kek = Kek::load(&config.keys.kek).unwrap();
            let path = config.bootstrap.merchants.unwrap();
            let merchants = merchants::load(&path, &kek).unwrap();
            assert_eq!(merchants.len(), 40);
            assert_eq!(merchants[0].mch_id.as_str(), "M000001");
            let keys = tls::EndpointKeys::load_or_create(&config.data_dir).unwrap();
            assert!(tls::gateway_server(&config.gateway, &keys).unwrap().usable().is_some());
            assert!(tls::channel_client(&config.channels[0]).unwrap().usable().is_some());
        }
    }
}

#[test]
fn all_sites_know_the_witness_and_gateways_omit_it() {
    let dir = tempfile::tempdir().unwrap();
    init(&InitOptions { witness: true, ..options(dir.path(), 3) }).unwrap();
    for site in 1..=3 {
        let config = Config::load(&dir.path().join(format!("site-{site}.toml"))).unwrap();
        assert_eq!(config.witnesses(), [3]);
        assert_eq!(config.first_voters(), [1, 2, 3]);
    }
    let gateway = std::fs::read_to_string(dir.path().join("gateway.toml")).unwrap();
    let gateway: toml::Table = gateway.parse().unwrap();
    let sites = gateway["sites"].as_array().unwrap().iter();
    assert_eq!(sites.map(|site| site["id"].as_integer().unwrap()).collect::<Vec<_>>(), [1, 2]);
    let few = InitOptions { witness: true, ..options(&dir.path().join("few"), 2) };
    assert!(matches!(init(&few), Err(InitError::Witness)));
}

#[test]
fn gateways_sign_with_what_the_switch_verifies() {
    let made = demo_merchants(40).unwrap();
    let read = |text: &str| text.parse::<toml::Table>().unwrap()["merchants"].clone();
    let (switch, gateway) = (read(&made.switch), read(&made.gateway));
    let mut ed25519 = 0;
    for (ours, theirs) in switch.as_array().unwrap().iter().zip(gateway.as_array().unwrap()) {
        assert_eq!(ours["id"], theirs["id"]);
        let (ours, theirs) = (&ours["keys"][0], &theirs["keys"][0]);
        assert_eq!(ours["kind"], theirs["kind"]);
        if ours["kind"].as_str() == Some("hmac-sha256") {
            assert_eq!(ours["secret"], theirs["secret"]);
            continue;
        }
        ed25519 += 1;
        let seed = hex::decode(theirs["secret"].as_str().unwrap()).unwrap();
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed).unwrap();
        let public = ours["public_key"].as_str().unwrap();
        assert_eq!(hex::encode(pair.public_key().as_ref()), public);
    }
    assert_eq!(ed25519, ED25519_MERCHANTS);
}

#[test]
fn private_files_are_private() {
    let dir = tempfile::tempdir().unwrap();
    let written = init(&options(dir.path(), 2)).unwrap();
    for path in written {
        let mode = std::fs::metadata(&path).unwrap().permissions().mode() & 0o777;
        let name = path.file_name().unwrap().to_str().unwrap();
        if name.ends_with(".key") || name.contains("merchants") {
            assert_eq!(mode, 0o600, "{name}");
        }
    }
}

#[test]
fn a_renewed_key_keeps_its_permissions() {
    renew_keys_of(rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
}

#[test]
#[ignore = "needs root: .ci/run tests"]
fn a_renewed_key_keeps_its_owner_and_a_new_one_has_that_of_its_folder_as_root() {
    renew_keys_of(54_321, 54_322);
}

fn renew_keys_of(user: u32, group: u32) {
    let dir = tempfile::tempdir().unwrap();
    init(&options(dir.path(), 1)).unwrap();
    let certs = dir.path().join("certs");
    let issue = |name: &str, force| {
        let path = certs.join(name);
        let owner = Role::Site.of("site-1");
        super::certificate(&owner, &certs, path.to_str().unwrap(), &[], force).unwrap();
        let facts = std::fs::metadata(certs.join(format!("{name}.key"))).unwrap();
        (facts.uid(), facts.gid(), facts.mode() & 0o777)
    };
    let key = certs.join("site-1.key");
    chown(&key, Some(user), Some(group)).unwrap();
    assert_eq!(issue("site-1", true), (user, group, 0o600));
    std::fs::set_permissions(&key, PermissionsExt::from_mode(0o440)).unwrap();
    assert_eq!(issue("site-1", true), (user, group, 0o640));
    chown(&certs, Some(user), Some(group)).unwrap();
    assert_eq!(issue("new", false), (user, group, 0o600));
}

#[test]
fn a_renewed_certificate_keeps_its_hosts_unless_they_or_its_owner_change() {
    let dir = tempfile::tempdir().unwrap();
    init(&options(dir.path(), 1)).unwrap();
    let (certs, path) = (dir.path().join("certs"), dir.path().join("certs/site-1"));
    let renew = |name: &str, hosts: &[String]| {
        let owner = Role::Site.of(name);
        super::certificate(&owner, &certs, path.to_str().unwrap(), hosts, true).unwrap();
        let der = certificate(dir.path(), "site-1");
        assert_eq!(tls::identity(&der).unwrap(), owner);
        let parsed = webpki::EndEntityCert::try_from(&der).unwrap();
        ["localhost", "127.0.0.1", "::2"].map(|host| {
            let host = rustls::pki_types::ServerName::try_from(host).unwrap();
            parsed.verify_is_valid_for_subject_name(&host).is_ok()
        })
    };
    assert_eq!(renew("site-1", &[]), [true, true, false]);
    assert_eq!(renew("site-1", &["::2".to_owned()]), [false, false, true]);
    assert_eq!(renew("site-1", &[]), [false, false, true]);
    assert_eq!(renew("site-2", &[]), [false; 3]);
}

#[test]
fn certificates_verify_against_the_ca_and_carry_their_role() {
    let dir = tempfile::tempdir().unwrap();
    init(&options(dir.path(), 2)).unwrap();
    let ca = certificate(dir.path(), "ca");
    let anchor = webpki::anchor_from_trusted_cert(&ca).unwrap();
    let (server, client) = (true, false);
    let parties = [
        ("site-1", Role::Site, vec![server, client]),
        ("site-2", Role::Site, vec![server, client]),
        ("gw-1", Role::Gateway, vec![client]),
        ("admin", Role::Admin, vec![client]),
        ("admin-2", Role::Admin, vec![client]),
        ("viewer", Role::Viewer, vec![client]),
        ("native-1", Role::Channel, vec![server]),
    ];
    for (name, role, usages) in parties {
        let der = certificate(dir.path(), name);
        let expected = Identity { role, name: name.to_owned() };
        assert_eq!(tls::identity(&der).unwrap(), expected);
        let parsed = webpki::EndEntityCert::try_from(&der).unwrap();
        for usage in [server, client] {
            let purpose = match usage {
                true => webpki::KeyUsage::server_auth(),
                false => webpki::KeyUsage::client_auth(),
            };
            let anchors = std::slice::from_ref(&anchor);
            let algorithms = webpki::ALL_VERIFICATION_ALGS;
            let verified = parsed.verify_for_usage(
                algorithms,
                anchors,
                &[],
                UnixTime::now(),
                purpose,
                None,
                None,
            );
            assert_eq!(verified.is_ok(), usages.contains(&usage), "{name} {usage}");
        }
        let subject = format!("{name}.{}.payswitch", role.label());
        for subject in [subject.as_str(), "localhost", "127.0.0.1"] {
            let subject = rustls::pki_types::ServerName::try_from(subject).unwrap();
            parsed.verify_is_valid_for_subject_name(&subject).unwrap();
        }
    }
    assert_eq!(tls::identity(&ca), Err(tls::IdentityError::NoRole));
    let garbage = CertificateDer::from(vec![0; 9]);
    assert_eq!(tls::identity(&garbage), Err(tls::IdentityError::Malformed));
}

#[test]
fn rejects_an_existing_deployment() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = options(dir.path(), 1);
    init(&options).unwrap();
    let kek = std::fs::read(dir.path().join("kek.key")).unwrap();
    assert!(matches!(init(&options), Err(InitError::Exists { .. })));
    assert_eq!(std::fs::read(dir.path().join("kek.key")).unwrap(), kek);
    options.force = true;
    init(&options).unwrap();
    assert_ne!(std::fs::read(dir.path().join("kek.key")).unwrap(), kek);
    std::fs::create_dir_all(dir.path().join("data/site-1")).unwrap();
    assert!(matches!(init(&options), Err(InitError::HasData { .. })));
}

#[test]
fn rejects_numbers_out_of_range() {
    let dir = tempfile::tempdir().unwrap();
    let good = options(dir.path(), 1);
    let bad = [
        InitOptions { sites: 0, ..good.clone() },
        InitOptions { sites: 10, ..good.clone() },
        InitOptions { merchants: 0, ..good.clone() },
        InitOptions { port_base: 65_500, ..good.clone() },
    ];
    for options in bad {
        assert!(matches!(init(&options), Err(InitError::Range { .. })), "{options:?}");
    }
    assert!(std::fs::read_dir(dir.path()).unwrap().next().is_none());
}

#[test]
fn early_data_is_rejected_wherever_it_comes_from() {
    let dir = tempfile::tempdir().unwrap();
    init(&options(dir.path(), 1)).unwrap();
    let file = |name: &str| dir.path().join("certs").join(name);
    let credentials =
        Credentials::load(&file("site-1.pem"), &file("site-1.key"), &file("ca.pem")).unwrap();
    let mut config = credentials.server(tls::ALPN_GATEWAY).unwrap();
    assert!(tls::reject_early_data(&config).is_ok());
    config.max_early_data_size = u32::MAX;
    assert!(tls::reject_early_data(&config).is_err());
    assert!(
        Credentials::load(&file("site-1.pem"), &file("gw-1.key"), &file("ca.pem"))
            .unwrap()
            .server(tls::ALPN_GATEWAY)
            .is_err()
    );
}

#[test]
fn production_files_admit_the_http_api_servers_of_all_sites() {
    for (sites, cores) in (1..=5).flat_map(|sites| [2, 12, 16, 128].map(|cores| (sites, cores))) {
        let cluster = NewCluster {
            hosts: (1..=sites).map(|site| format!("127.0.0.{site}")).collect(),
            port_base: 7_400,
            providers: "wechatpay:code".parse().unwrap(),
            staff: NewStaff { roles: parse_staff("alice,bob").unwrap(), dir: "staff".into() },
            data_dir: "data".into(),
            cell: Cell::default(),
            native: None,
            no_account: Vec::new(),
            no_token: false,
            public: None,
            checkout: None,
            plain_from: Vec::new(),
            gateways: Vec::new(),
        };
        let threads = |threads| format!("\nthreads = {threads}\n");
        let new = site_file::site_toml(1, 1, &cluster, None);
        assert!(new.contains(&threads(http::threads())) && new.contains("\nfront = true"));
        let new = new.replace(&threads(http::threads()), &threads(http::threads_for(cores)));
        let older = new.replace("\nfront = true", "\n");
        for text in [new, older] {
            let config = Config::parse(Path::new("site.toml"), &text).unwrap();
            let most = config.gateway.connections_of(config.gateways[0].is_http_server());
            assert!(config.http_server_connections() <= most as usize, "{sites}, {cores}");
            assert_eq!(config.gateway.connections_of(false), 16, "other gateways");
        }
    }
}
