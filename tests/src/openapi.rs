//! Validates every response of the HTTP API against the OpenAPI document, with a third-party tool.
//! This comes on top of what the tests assert, wherever Python is installed.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{LazyLock, Mutex};

use serde_json::{Value, json};

use crate::http::Response;

const API_PREFIXES: [&str; 12] = [
    "/v1/agreements/",
    "/v1/payments/",
    "/v1/codes/",
    "/v1/stores/",
    "/v1/links/",
    "/v1/totals/",
    "/v1/export/",
    "/v1/receipt-keys",
    "/v1/merchants/",
    "/v1/statements/",
    "/v1/operations/",
    "/v1/portal-sessions/",
];

type Pipes = (ChildStdin, BufReader<ChildStdout>);

/// One process for all tests, which ends with its input.
static VALIDATOR: LazyLock<Option<Mutex<Pipes>>> = LazyLock::new(|| {
    let mut command = Command::new(crate::tools::installed_python()?);
    command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("python/openapi.py"));
    #[expect(clippy::zombie_processes, reason = "it ends with its input")]
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    Some(Mutex::new((child.stdin?, BufReader::new(child.stdout?))))
});

/// Returns the response's violations of the document; `None` without Python.
fn violations(response: &Value) -> Option<String> {
    let (input, output) = &mut *VALIDATOR.as_ref()?.lock().unwrap();
    writeln!(input, "{response}").unwrap();
    let mut line = String::new();
    assert!(output.read_line(&mut line).unwrap() > 0, "the validator has ended");
    Some(line.trim().to_owned())
}

fn assert_valid(response: &Value) {
    let errors = violations(response).unwrap_or_default();
    assert!(errors.is_empty(), "not as docs/openapi.json says: {response}: {errors}");
}

/// Validates the response to a raw request, unless it is from another server than the HTTP API.
pub(crate) fn validate(request: &str, response: &Response) {
    let mut parts = request.split(' ');
    let (method, path) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let kind = response.header("content-type");
    let is_api = API_PREFIXES.iter().any(|start| path.starts_with(start))
        || kind == Some("application/problem+json");
    // The portal's exchange is not part of the API, and its errors have a field of their own.
    if is_api && method != "HEAD" && path != "/m/api/session" {
        assert_valid(&json!([response.body, method, path, response.status, kind]));
    }
}

/// Validates the responses in the output of `curl`, and returns their number.
pub fn validate_printed(mut printed: &str) -> usize {
    let mut count = 0;
    while let Some(start) = printed.find("{\"") {
        let mut values = serde_json::Deserializer::from_str(&printed[start..]).into_iter::<Value>();
        let value = values.next().and_then(Result::ok);
        printed = &printed[start + values.byte_offset().max(1)..];
        // `init` prints a request, too.
        if let Some(response) = value.filter(|value| value.get("payer_token").is_none()) {
            assert_valid(&json!([response.to_string()]));
            count += 1;
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs Python: .ci/run tests"]
    fn what_the_document_does_not_promise_is_found() {
        let problem = json!({
            "type": "about:blank", "title": "t", "status": 404, "code": "ORDER_NOT_FOUND",
            "money": "no", "again": "never",
        });
        let fits = |body: &Value, status: u16, kind: &str| {
            let response = json!([body.to_string(), "GET", "/v1/payments/M/1", status, kind]);
            violations(&response).map(|errors| errors.is_empty())
        };
        let kind = "application/problem+json";
        assert_eq!(fits(&problem, 404, kind), Some(true));
        assert_eq!(fits(&problem, 418, kind), Some(false));
        assert_eq!(fits(&problem, 200, "application/json"), Some(false));
        for (field, value) in [("money", json!("yes")), ("more", json!(1))] {
            let mut wrong = problem.clone();
            wrong[field] = value;
            assert_eq!(fits(&wrong, 404, kind), Some(false), "{field}");
        }
    }
}
