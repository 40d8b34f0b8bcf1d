//! Streams responses of any length to a writer.

use super::{
    AdminConnection, Client, ClientError, REQUEST_TIMEOUT, RESPONSE_BYTES_MAX, decode_response,
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::header::HOST;
use hyper::{Request, Response};
use serde::de::IgnoredAny;
use std::io::Write;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::time::timeout;

/// The timeout for each chunk. A site may search for a long time between two.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(300);

/// An open connection to the client's own site, with the runtime that drives it during a download.
pub(super) struct IdleConnection(Runtime, AdminConnection);

impl Client {
    /// `GET path` at this client's own site, into `sink`. Consecutive calls share a connection.
    ///
    /// # Errors
    /// [`ClientError`]; a part of the response may have been written.
    pub fn download(&self, path: &str, sink: &mut dyn Write) -> Result<(), ClientError> {
        let slot = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let idle = slot().take().map(|it| *it);
        let (runtime, connection) = match idle {
            Some(IdleConnection(runtime, connection)) => (runtime, Some(connection)),
            None => {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                (runtime.map_err(|error| self.broken(&error))?, None)
            }
        };
        let result = runtime.block_on(async {
            let (connection, response) = self.begin_download(connection, path).await?;
            self.stream(response, sink).await.map(|()| connection)
        });
        match result {
            Ok(connection) => {
                *slot() = Some(Box::new(IdleConnection(runtime, connection)));
                Ok(())
            }
            Err(error) => {
                // Do not wait for a name server that is down.
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    /// Sends the request, and returns the head of its response with the connection that has it.
    async fn begin_download(
        &self,
        idle: Option<AdminConnection>,
        path: &str,
    ) -> Result<(AdminConnection, Response<Incoming>), ClientError> {
        let request = || {
            let request = Request::get(path).header(HOST, "admin").body(Full::default());
            request.map_err(|error| self.broken(&error))
        };
        // The site closes idle and old connections, and a `GET` can be repeated.
        if let Some(mut connection) = idle
            && let Ok(Ok(response)) = timeout(REQUEST_TIMEOUT, connection.begin(request()?)).await
        {
            return Ok((connection, response));
        }
        let request = request()?;
        let opened =
            timeout(REQUEST_TIMEOUT, AdminConnection::open(&self.site, Arc::clone(&self.tls)));
        let timed_out = |_| ClientError::Timeout {
            address: self.site.address.clone(),
            waited: REQUEST_TIMEOUT,
        };
        let mut connection = opened.await.map_err(timed_out)??;
        let response = self.timed(connection.begin(request)).await?;
        Ok((connection, response))
    }

    async fn stream(
        &self,
        response: Response<Incoming>,
        sink: &mut dyn Write,
    ) -> Result<(), ClientError> {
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
