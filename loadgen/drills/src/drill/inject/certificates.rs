//! Faults that rotate or expire the certificates of running sites.

use super::super::script::{Fault, Script};
use loadgen_common::ca::CertificateSpec;
use loadgen_common::config::GatewayFile;
use loadgen_common::tls::{self, ALPN_GATEWAY, Credentials};
use loadgen_common::{Exit, Failure, socket};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::future::Future;
use std::time::Duration;

const YEAR: Duration = Duration::from_secs(366 * 86_400);
/// Remaining validity of the expiring certificate. Certificates have one-second resolution.
const SHORT_VALIDITY: Duration = Duration::from_secs(2);
/// After this wait, that certificate has expired.
const EXPIRY_WAIT: Duration = Duration::from_millis(3_500);
/// A connection that takes longer counts as rejected.
const CONNECT_MAX: Duration = Duration::from_secs(3);

impl Script<'_> {
    pub(super) async fn rotate(&self, hold: Duration) -> Result<Vec<Fault>, Failure> {
        let mut faults = Vec::new();
        for site in self.stage.deployment.sites() {
            let _guard = self.locks.acquire_site(site).await;
            let mut fault = self.begin(site, format!("new certificate of site {site}")).await;
            self.renew(site, YEAR).await?;
            tokio::time::sleep(hold / 4).await;
            self.recover(&mut fault).await?;
            faults.push(fault);
        }
        Ok(faults)
    }

    pub(super) async fn expire(&self, site: u8, hold: Duration) -> Result<Fault, Failure> {
        let mut fault = self.begin(site, format!("certificate of site {site} expires")).await;
        self.renew(site, SHORT_VALIDITY).await?;
        tokio::time::sleep(EXPIRY_WAIT).await;
        if self.presented(site).await.is_ok() {
            let text = format_args!("the expired certificate of site {site} was accepted");
            return Err(Failure::new(Exit::Missed, text));
        }
        tokio::time::sleep(hold / 2).await;
        self.renew(site, YEAR).await?;
        self.recover(&mut fault).await?;
        Ok(fault)
    }

    async fn renew(&self, site: u8, validity: Duration) -> Result<(), Failure> {
        let no_ca = || Failure::usage("this deployment has no CA");
        let ca = self.stage.ca.as_ref().ok_or_else(no_ca)?;
        let (file, name) = (format!("site-{site}"), format!("site-{site}.site.payswitch"));
        let validity = (-3_600, validity.as_secs() as i64);
        let spec = CertificateSpec { validity, ..CertificateSpec::valid(&name) };
        ca.issue(&self.stage.deployment.file("certs"), &file, &spec)?;
        self.stage.reload(site, async || self.check_presents_new(site).await).await
    }

    /// The certificate that a site presents to a new connection, if it verifies.
    async fn presented(&self, site: u8) -> Result<CertificateDer<'static>, String> {
        let gateway = &self.stage.deployment.gateway;
        let connecting =
            fetch_certificate(gateway, usize::from(site) - 1).map_err(|failure| failure.message)?;
        connecting.await
    }

    /// Checks that a site presents the certificate in its file to a new connection.
    async fn check_presents_new(&self, site: u8) -> Result<(), Failure> {
        let file = self.stage.deployment.file(&format!("certs/site-{site}.pem"));
        let wanted = CertificateDer::from_pem_file(&file).map_err(|error| {
            Failure::environment(format_args!("cannot read {}: {error}", file.display()))
        })?;
        let reason = match self.presented(site).await {
            Ok(presented) if presented == wanted => return Ok(()),
            Ok(_) => "it presents a different certificate".to_owned(),
            Err(reason) => reason,
        };
        let text = format_args!("site {site} does not use its new certificate: {reason}");
        Err(Failure::new(Exit::Missed, text))
    }
}

/// Connects to a site as the gateway and returns the site's certificate. Reads the first byte of
/// the HELLO, which proves that the site accepted the gateway's certificate.
pub(super) fn fetch_certificate(
    gateway: &GatewayFile,
    site: usize,
) -> Result<impl Future<Output = Result<CertificateDer<'static>, String>> + use<>, Failure> {
    let credentials = Credentials::load(&gateway.cert, &gateway.key, &gateway.ca)?;
    let config = credentials.client(ALPN_GATEWAY, tls::transport(0, 4, CONNECT_MAX, None))?;
    let (address, name) = (gateway.sites[site].address, gateway.sites[site].server_name.clone());
    let local = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let endpoint = socket::endpoint(local.parse().expect("a literal address"), None)?;
    let connect = async move {
        let connecting = endpoint.connect_with(config, address, &name);
        let quic = connecting.map_err(|error| error.to_string())?;
        let quic = quic.await.map_err(|error| error.to_string())?;
        let mut control = quic.accept_uni().await.map_err(|error| error.to_string())?;
        let mut byte = [0];
        control.read_exact(&mut byte).await.map_err(|error| error.to_string())?;
        let chain = quic.peer_identity().and_then(|any| any.downcast::<Vec<_>>().ok());
        quic.close(0_u32.into(), b"only looked");
        // Gives the close frame a moment to leave; nothing depends on it.
        drop(tokio::time::timeout(Duration::from_millis(50), endpoint.wait_idle()).await);
        let first =
            chain.and_then(|chain: Box<Vec<CertificateDer<'static>>>| chain.into_iter().next());
        first.ok_or_else(|| "no certificate".to_owned())
    };
    Ok(async {
        let connected = tokio::time::timeout(CONNECT_MAX, connect).await;
        connected.unwrap_or_else(|_| Err("no response".to_owned()))
    })
}
