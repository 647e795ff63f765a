//! Decodes request bodies: media types, YAML, kinds, and unknown and duplicate fields.
//!
//! Large bodies are parsed off the request threads ([`offload`]), a few at a time, so that one client cannot delay
//! others.

use bytes::Bytes;
use orlop_admission::context::RequestCx;
use orlop_admission::offload::offload;
use orlop_admission::query::FieldValidation;
use orlop_admission::schema::{self, Kind};
use orlop_apimachinery::gvk::split_api_version;
use orlop_apimachinery::schema::{DecodeError, Decoded, decode, protobuf};
use orlop_apimachinery::{ErrorChain, Gvk, Reason, Status, apply};
use orlop_client::PatchType;
use serde::Deserialize;
use serde_json::Value;

/// The formats in which a body can contain an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Json,
    Yaml,
    /// Kubernetes protobuf, which typed Go clients send.
    Protobuf,
}

/// Returns the format for a `Content-Type`. The default is JSON.
///
/// # Errors
/// 415 for an unsupported media type.
pub fn format(content_type: Option<&str>) -> Result<Format, Status> {
    let media =
        content_type.unwrap_or_default().split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    match media.as_str() {
        "" | "*/*" | "application/json" => Ok(Format::Json),
        "application/yaml" => Ok(Format::Yaml),
        "application/vnd.kubernetes.protobuf" => Ok(Format::Protobuf),
        other => Err(unsupported(other, &["application/json", "application/yaml"])),
    }
}

/// Returns 415 with upstream's message.
pub(crate) fn unsupported(got: &str, accepted: &[&str]) -> Status {
    if got == "application/vnd.kubernetes.protobuf" {
        return Status::failure(
            Reason::UnsupportedMediaType,
            format!(
                "the body of the request was in an unsupported format: {got} is not supported yet, send one of {}",
                accepted.join(", ")
            ),
        );
    }
    Status::failure(
        Reason::UnsupportedMediaType,
        format!(
            "the body of the request was in an unknown format - accepted media types include: {}",
            accepted.join(", ")
        ),
    )
}

/// Decodes `DeleteOptions` to JSON and checks the types of its fields. Unknown fields become warnings.
///
/// # Errors
/// 400 if the body is invalid.
pub async fn delete_options(cx: &RequestCx, format: Format, body: &Bytes) -> Result<Value, Status> {
    let text = body.clone();
    let Decoded { value, faults: errors } = offload(body.len(), move || {
        read_delete_options(format, &text).map_err(|e| {
            Status::bad_request(format!("invalid DeleteOptions in the request body: {}", ErrorChain(&e)))
        })
    })
    .await?;
    errors.into_iter().for_each(|error| cx.warn(error));
    Ok(value)
}

#[derive(Debug, thiserror::Error)]
enum DeleteOptionsError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error(transparent)]
    Yaml(#[from] orlop_yaml::Error),
    #[error(transparent)]
    Protobuf(#[from] protobuf::ProtobufError),
    #[error("unexpected kind {kind}")]
    WrongKind { kind: String },
}

fn read_delete_options(format: Format, body: &[u8]) -> Result<Decoded, DeleteOptionsError> {
    let mut decoded = match format {
        Format::Json => decode::parse_json(body)?,
        Format::Yaml => yaml(body)?,
        Format::Protobuf => {
            let envelope = protobuf::envelope(body)?;
            let value = schema::delete_options(envelope.raw)?;
            Decoded { value, faults: Vec::new() }
        }
    };
    if decoded.value.is_null() {
        return Ok(decoded);
    }
    match decoded.value.get("kind").and_then(Value::as_str) {
        None | Some("" | "DeleteOptions") => {}
        Some(other) => return Err(DeleteOptionsError::WrongKind { kind: other.to_owned() }),
    }
    let unknown = schema::normalize_delete_options(&mut decoded.value)?;
    decoded.faults.extend(unknown);
    Ok(decoded)
}

/// Converts a YAML body to JSON and reports duplicate keys. A body without a document is null.
fn yaml(body: &[u8]) -> Result<Decoded, orlop_yaml::Error> {
    let Some(document) = orlop_yaml::first(body)? else {
        return Ok(Decoded { value: Value::Null, faults: Vec::new() });
    };
    let (value, duplicates) = document.to_value()?;
    Ok(Decoded { value, faults: duplicates.iter().map(ToString::to_string).collect() })
}

/// Decodes the configuration of a server-side apply, which is YAML or JSON. It is validated but returned as written,
/// because its nulls and empty lists are significant.
///
/// # Errors
/// 400 with upstream's message.
pub async fn applied(
    cx: &RequestCx,
    kind: &Kind,
    body: &Bytes,
    validation: FieldValidation,
) -> Result<Value, Status> {
    let gvk = &kind.gvk;
    let (kind, text) = (kind.clone(), body.clone());
    let read = move || {
        // Most clients send JSON, which parses many times faster than YAML. If that fails, the YAML parser produces
        // the error message.
        let json = decode::parse_json(&text).ok().filter(|decoded| decoded.faults.is_empty());
        if let Some(decoded) = json
            && let Ok(read) = configuration(&kind, decoded, &text)
        {
            return Ok(read);
        }
        let decoded = yaml(&text).map_err(|e| {
            Status::bad_request(format!("error decoding YAML: error converting YAML to JSON: {e}"))
        })?;
        configuration(&kind, decoded, &text)
    };
    let (value, duplicates, unknown) = offload(body.len(), read).await?;
    let value = typed(gvk, value, body)?;
    reject_undeclared(&value, &unknown)?;
    if validation == FieldValidation::Strict && !duplicates.is_empty() {
        return Err(Status::bad_request(format!(
            "error strict decoding YAML: error converting YAML to JSON: {}",
            unmarshal_errors(&duplicates)
        )));
    }
    apply_field_validation(cx, gvk, &duplicates, validation)?;
    Ok(value)
}

/// A server-side apply may have no unknown fields, whatever its `fieldValidation`.
pub(crate) fn reject_undeclared(value: &Value, unknown: &[String]) -> Result<(), Status> {
    if unknown.is_empty() {
        return Ok(());
    }
    let path = |error: &String| error.trim_start_matches("unknown field ").trim_matches('"').to_owned();
    let undeclared = unknown.iter().map(|f| format!(".{}: field not declared in schema", path(f)));
    let refusal = apply::untypable(value, &undeclared.collect::<Vec<_>>());
    Err(Status::bad_request(refusal.to_string()))
}

fn configuration(kind: &Kind, decoded: Decoded, body: &[u8]) -> Result<Read, Status> {
    for key in ["apiVersion", "kind"] {
        if decoded.value.get(key).and_then(Value::as_str).unwrap_or_default().is_empty() {
            return Err(Status::bad_request(format!(
                "invalid object type: {key} must be set in an apply patch"
            )));
        }
    }
    let written = decoded.value.clone();
    from_yaml(kind, decoded, body).map(|(_, duplicates, unknown)| (written, duplicates, unknown))
}

/// Parses a patch as JSON and reports duplicate fields.
///
/// # Errors
/// 400 if the body is invalid.
pub async fn patch(body: &Bytes) -> Result<Decoded, Status> {
    let text = body.clone();
    let read = move || {
        decode::parse_json(&text).map_err(|e| Status::bad_request(format!("error decoding patch: {e}")))
    };
    offload(body.len(), read).await
}

/// Parses a patch of a Scale, for any patch type.
///
/// # Errors
/// 400 if the body is invalid.
pub(crate) async fn scale_patch(kind: PatchType, body: &Bytes) -> Result<Decoded, Status> {
    if kind != PatchType::Apply {
        return patch(body).await;
    }
    let text = body.clone();
    let read = move || yaml(&text).map_err(|e| Status::bad_request(format!("error decoding YAML: {e}")));
    offload(body.len(), read).await
}

/// Parses a body as an object of `kind` and checks its kind, types and fields. Defaults are not applied. Unknown and
/// duplicate fields cause warnings or an error.
///
/// # Errors
/// 400 with upstream's message.
pub async fn object(
    cx: &RequestCx,
    kind: impl Into<Kind>,
    format: Format,
    body: &Bytes,
    validation: FieldValidation,
) -> Result<Value, Status> {
    let kind = kind.into();
    let (gvk, text) = (&kind.gvk.clone(), body.clone());
    let (value, duplicates, unknown) = offload(body.len(), move || read(&kind, format, &text)).await?;
    let mut errors = duplicates;
    if validation == FieldValidation::Strict && !errors.is_empty() {
        errors = vec![unmarshal_errors(&errors)];
    }
    errors.extend(unknown);
    apply_field_validation(cx, gvk, &errors, validation)?;
    typed(gvk, value, body)
}

/// An object, its duplicate YAML keys, and its other field errors.
type Read = (Value, Vec<String>, Vec<String>);

fn read(kind: &Kind, format: Format, body: &[u8]) -> Result<Read, Status> {
    let gvk = &kind.gvk;
    let decoded = match format {
        Format::Json => {
            check_kind(gvk, body)?;
            schema::decode(kind, body)
        }
        Format::Yaml => {
            let decoded = yaml(body).map_err(|e| unrecognized(gvk, &e.to_string(), body))?;
            return from_yaml(kind, decoded, body);
        }
        // As upstream, custom resources have no protobuf encoding.
        Format::Protobuf if schema::of_kind(gvk).is_none() => {
            let accepted = ["application/json", "application/yaml"];
            return Err(unsupported("application/vnd.kubernetes.protobuf", &accepted));
        }
        Format::Protobuf => {
            let envelope = protobuf::envelope(body).map_err(|e| Status::bad_request(e.to_string()))?;
            match_kind(gvk, &envelope.gvk.api_version(), &envelope.gvk.kind)?;
            schema::decode_protobuf(gvk, envelope.raw)
        }
    };
    let Decoded { value, faults: errors } = decoded.map_err(|e| undecodable(gvk, &e, body))?;
    Ok((value, Vec::new(), errors))
}

fn from_yaml(kind: &Kind, decoded: Decoded, body: &[u8]) -> Result<Read, Status> {
    let gvk = &kind.gvk;
    let Decoded { mut value, faults: duplicates } = decoded;
    let text = |key: &str| match value.get(key) {
        None | Some(Value::Null) => Ok(""),
        Some(Value::String(text)) => Ok(text.as_str()),
        Some(other) => {
            let why =
                format!("couldn't get version/kind; json parse error: {key} must be a string, got {other}");
            Err(unrecognized(gvk, &why, body))
        }
    };
    match_kind(gvk, text("apiVersion")?, text("kind")?)?;
    let unknown = schema::normalize(kind, &mut value).map_err(|e| undecodable(gvk, &e, body))?;
    Ok((value, duplicates, unknown))
}

/// Joins several YAML errors into one message, as upstream does.
fn unmarshal_errors(errors: &[String]) -> String {
    format!("yaml: unmarshal errors:\n  {}", errors.join("\n  "))
}

/// Checks and sets the `apiVersion` and `kind` of an object.
fn typed(gvk: &Gvk, mut value: Value, body: &[u8]) -> Result<Value, Status> {
    let Value::Object(map) = &mut value else {
        return Err(unrecognized(gvk, "the body is not a JSON object", body));
    };
    map.insert("apiVersion".to_owned(), gvk.api_version().into());
    map.insert("kind".to_owned(), gvk.kind.to_string().into());
    Ok(value)
}

/// Warns about, rejects or ignores unknown and duplicate fields.
pub(crate) fn apply_field_validation(
    cx: &RequestCx,
    gvk: &Gvk,
    errors: &[String],
    validation: FieldValidation,
) -> Result<(), Status> {
    match validation {
        FieldValidation::Ignore => {}
        FieldValidation::Warn => errors.iter().for_each(|f| cx.warn(f.clone())),
        FieldValidation::Strict if errors.is_empty() => {}
        FieldValidation::Strict => {
            return Err(Status::bad_request(format!(
                "{} in version {:?} cannot be handled as a {}: strict decoding error: {}",
                gvk.kind,
                gvk.version,
                gvk.kind,
                errors.join(", ")
            )));
        }
    }
    Ok(())
}

#[derive(Deserialize)]
struct TypeMeta<'a> {
    #[serde(borrow, default, rename = "apiVersion")]
    api_version: Option<std::borrow::Cow<'a, str>>,
    #[serde(borrow, default)]
    kind: Option<std::borrow::Cow<'a, str>>,
}

fn check_kind(gvk: &Gvk, json: &[u8]) -> Result<(), Status> {
    let head: TypeMeta<'_> = serde_json::from_slice(json)
        .map_err(|e| unrecognized(gvk, &format!("couldn't get version/kind; json parse error: {e}"), json))?;
    match_kind(gvk, &head.api_version.unwrap_or_default(), &head.kind.unwrap_or_default())
}

/// Checks that the kind in the body, if there is one, matches the URL.
fn match_kind(gvk: &Gvk, api_version: &str, kind: &str) -> Result<(), Status> {
    if !api_version.is_empty() && api_version != gvk.api_version() {
        return Err(Status::bad_request(format!(
            "the API version in the data ({api_version}) does not match the expected API version ({})",
            gvk.api_version()
        )));
    }
    if !kind.is_empty() && kind != gvk.kind {
        let (_, version) = split_api_version(if api_version.is_empty() { &gvk.version } else { api_version });
        return Err(Status::bad_request(format!(
            "{kind} in version {version:?} cannot be handled as a {}: the kind in the data does not match the resource",
            gvk.kind
        )));
    }
    Ok(())
}

fn undecodable(gvk: &Gvk, error: &DecodeError, body: &[u8]) -> Status {
    match error {
        DecodeError::Syntax { message } => {
            unrecognized(gvk, &format!("couldn't get version/kind; json parse error: {message}"), body)
        }
        DecodeError::Type { .. } | DecodeError::Strict { .. } => Status::bad_request(format!(
            "{} in version {:?} cannot be handled as a {}: {error}",
            gvk.kind, gvk.version, gvk.kind
        )),
    }
}

fn unrecognized(gvk: &Gvk, why: &str, body: &[u8]) -> Status {
    let hex = hex::encode(&body[..body.len().min(30)]);
    let more = if body.len() > 30 { " ..." } else { "" };
    Status::bad_request(format!(
        "the object provided is unrecognized (must be of type {}): {why} ({hex}{more})",
        gvk.kind
    ))
}
