//! Streams responses of any length to a writer.

use super::{
    AdminConnection, Client, ClientError, REQUEST_TIMEOUT, RESPONSE_BYTES_MAX, decode_response,
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::Request;
use hyper::header::HOST;
use serde::de::IgnoredAny;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The timeout for each chunk. A site may search for a long time between two.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);

impl Client {
    /// `GET path` at this client's own site, into `sink`.
    ///
    /// # Errors
    /// [`ClientError`]; a part of the response may have been written.
    pub fn download(&self, path: &str, sink: &mut dyn Write) -> Result<(), ClientError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| self.broken(&error))?;
        let result = runtime.block_on(self.stream(path, sink));
        // Do not wait for a name server that is down.
        runtime.shutdown_background();
        result
    }

    async fn stream(&self, path: &str, sink: &mut dyn Write) -> Result<(), ClientError> {
        let request = Request::get(path).header(HOST, "admin").body(Full::default());
        let request = request.map_err(|error| self.broken(&error))?;
        let opened =
            timeout(REQUEST_TIMEOUT, AdminConnection::open(&self.site, Arc::clone(&self.tls)));
        let timed_out = |_| ClientError::Timeout {
            address: self.site.address.clone(),
            waited: REQUEST_TIMEOUT,
        };
        let mut connection = opened.await.map_err(timed_out)??;
        let response = self.timed(connection.begin(request)).await?;
        let (status, mut body) = (response.status(), response.into_body());
        if !status.is_success() {
            let rejection = self.timed(Limited::new(body, RESPONSE_BYTES_MAX).collect()).await?;
            return decode_response::<IgnoredAny>((status, rejection.to_bytes())).map(drop);
        }
        while let Some(frame) = self.timed(async { body.frame().await.transpose() }).await? {
            let written = frame.data_ref().map_or(Ok(()), |piece| sink.write_all(piece));
            written.map_err(|error| self.broken(&error))?;
        }
        Ok(())
    }

    async fn timed<T, E: std::fmt::Display>(
        &self,
        step: impl Future<Output = Result<T, E>>,
    ) -> Result<T, ClientError> {
        let result = timeout(CHUNK_TIMEOUT, step).await.map_err(|error| self.broken(&error))?;
        result.map_err(|error| self.broken(&error))
    }

    fn broken(&self, error: &dyn std::fmt::Display) -> ClientError {
        ClientError::Broken { address: self.site.address.clone(), message: error.to_string() }
    }
}
