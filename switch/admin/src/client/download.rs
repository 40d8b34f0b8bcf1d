//! Streams responses of any length to a writer.

use super::{AdminConnection, AdminRequest, Client, ClientError, REQUEST_TIMEOUT, decode_response};
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::Incoming;
use serde::de::IgnoredAny;
use std::io::Write;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::runtime::Runtime;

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
                (runtime.map_err(|error| self.site.broken(error))?, None)
            }
        };
        let result = runtime.block_on(async {
            let (connection, response) = self.begin_download(connection, path).await?;
            connection.stream(response, sink).await.map(|()| connection)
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
        let (site, request) = (&self.site, AdminRequest::get(path));
        // The site closes idle and old connections, and a `GET` can be repeated.
        if let Some(mut connection) = idle
            && let Ok(response) = site.within(REQUEST_TIMEOUT, connection.begin(&request)).await
        {
            return Ok((connection, response));
        }
        let opened = AdminConnection::open(site, Arc::clone(&self.tls));
        let mut connection = site.within(REQUEST_TIMEOUT, opened).await?;
        let response = site.within(CHUNK_TIMEOUT, connection.begin(&request)).await?;
        Ok((connection, response))
    }
}

impl AdminConnection {
    async fn stream(
        &self,
        mut response: Response<Incoming>,
        sink: &mut dyn Write,
    ) -> Result<(), ClientError> {
        let site = &self.site;
        if !response.status().is_success() {
            let rejection = site.within(CHUNK_TIMEOUT, self.read(response)).await?;
            return decode_response::<IgnoredAny>(rejection).map(drop);
        }
        loop {
            let next = async {
                response.body_mut().frame().await.transpose().map_err(|it| site.broken(it))
            };
            let Some(frame) = site.within(CHUNK_TIMEOUT, next).await? else { return Ok(()) };
            let written = frame.data_ref().map_or(Ok(()), |piece| sink.write_all(piece));
            written.map_err(|error| site.broken(error))?;
        }
    }
}
