//! Recognizes the kind of a request, verifies its signature, and has `s3s` route it to its operation.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use s3s::auth::SimpleAuth;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::{HttpResponse, S3Result, s3_error};

use super::api::Api;
use super::auth::{Authenticator, Secret, admit};
use super::body::Payload;
use super::call::Verified;
use super::drain::Incoming;
use super::front::Exchange;
use super::guard::{self, Query, text};
use super::sharing::{anonymous, cors};
use super::signature::{Signature, Signer};
use super::signature_v2::SignatureV2;
use super::target::Target;
use super::{form, sts, xml};
use crate::request::Shared;

pub(super) struct Dispatcher {
    pub(super) shared: Arc<Shared>,
    authenticator: Authenticator,
    service: S3Service,
}

impl Dispatcher {
    pub(super) fn new(shared: Arc<Shared>, secret: Option<Secret>) -> Self {
        let authenticator = Authenticator::new(Arc::clone(&shared), secret);
        let mut builder = S3ServiceBuilder::new(Api);
        let mut config = S3Config::default();
        // The parameter `x-id` must not select another operation than the rest of the request does.
        config.operation_id_routing = false;
        // `s3s` sees no content, so it cannot know the length.
        config.normalize_content_length = false;
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        // `s3s` sees no signature, but it runs the access check only if it has a store of keys.
        builder.set_auth(SimpleAuth::new());
        builder.set_access(authenticator.clone());
        Self {
            shared,
            authenticator,
            service: builder.build(),
        }
    }

    pub(super) async fn answer(
        &self,
        request: &Parts,
        incoming: Incoming,
        exchange: &Exchange,
    ) -> S3Result<HttpResponse> {
        let query = Query::parse(request.uri.query().unwrap_or_default());
        let target = Target::of(request, &self.shared.settings().s3_domains)?;
        exchange.with(|facts| facts.target = target.clone());
        if request.method == Method::OPTIONS {
            exchange.with(|facts| facts.operation = Some("Preflight".to_owned()));
            admit(&self.shared, &anonymous::reader(&self.shared, &target))?;
            return cors::preflight(&self.shared, request).await;
        }
        if form::is_form(request, &query) {
            return Box::pin(self.post_object(request, target, incoming, exchange)).await;
        }
        if request.method == Method::POST && target.bucket.is_empty() {
            admit(&self.shared, &anonymous::reader(&self.shared, &target))?;
            return Ok(Box::pin(sts::answer(&self.shared, query, incoming, exchange)).await);
        }
        let may_be_public = self.shared.settings().s3_anonymous_reads
            && matches!(request.method, Method::GET | Method::HEAD);
        let (verified, signer) = self.verify(request, target, query, exchange).await?;
        let public = may_be_public.then(|| Verified {
            access_key: None,
            ..verified.clone()
        });
        let mut refusal = Err(anonymous::denied());
        if verified.access_key.is_some() {
            let payload = Payload::new(incoming, &verified.headers, signer)?;
            let body = self.receive(&request.method, &verified, payload).await;
            match self.route(&request.method, verified, body).await? {
                response if response.status() == StatusCode::FORBIDDEN => refusal = Ok(response),
                response => return Ok(response),
            }
        }
        // What is published is also open to users whom the bucket's mode keeps out.
        if let Some(public) = public {
            let response = self
                .route(&request.method, public, s3s::Body::empty())
                .await?;
            if response.status() != StatusCode::FORBIDDEN {
                return Ok(response);
            }
        }
        refusal
    }

    /// A request without a signature passes as anonymous. One with a wrong signature fails.
    async fn verify(
        &self,
        request: &Parts,
        target: Target,
        query: Query,
        exchange: &Exchange,
    ) -> S3Result<(Verified, Option<Signer>)> {
        let now_ms = self.shared.now_ms();
        let (mut access_key, mut signer) = (None, None);
        let (headers, query) = if query.get("Signature").is_some() {
            let signature = SignatureV2::of(request, &query, now_ms)?;
            let secret = self.authenticator.secret(signature.access_key).await?;
            access_key = Some(signature.access_key.to_owned());
            signature.verify(secret.expose(), &target)?
        } else {
            if query.get("X-Amz-Signature").is_some()
                || request.headers.contains_key(header::AUTHORIZATION)
            {
                let signature = Signature::of(request, &query, now_ms)?;
                let secret = self.authenticator.secret(signature.access_key).await?;
                access_key = Some(signature.access_key.to_owned());
                signer = Some(signature.verify(secret.expose())?);
            }
            (guard::headers(&request.headers, &query)?, query)
        };
        let exchange = exchange.clone();
        Ok((
            Verified {
                access_key,
                target,
                headers,
                query,
                exchange,
            },
            signer,
        ))
    }

    /// Returns a document for `s3s` to parse, or leaves a content for the operation to read.
    async fn receive(&self, method: &Method, request: &Verified, payload: Payload) -> s3s::Body {
        let Verified {
            target,
            headers,
            query,
            exchange,
            ..
        } = request;
        if !target.takes_xml(method, query) {
            exchange.with(|facts| facts.payload = Some(payload));
            return s3s::Body::empty();
        }
        let received = async {
            let access_key = request.access_key.as_deref().unwrap_or_default();
            let uid = self.authenticator.who(access_key).await?.caller.uid;
            xml::receive(payload, headers, query, &self.shared.budget(uid)).await
        };
        match received.await {
            Ok((xml, share)) => {
                exchange.with(|facts| facts.share = share);
                xml.into()
            }
            Err(error) => {
                exchange.with(|facts| facts.body_error = Some(error));
                s3s::Body::empty()
            }
        }
    }

    async fn route(
        &self,
        method: &Method,
        request: Verified,
        body: s3s::Body,
    ) -> S3Result<HttpResponse> {
        let mut routed = request
            .target
            .request(method, &request.headers, &request.query)?;
        *routed.body_mut() = body;
        routed.extensions_mut().insert(request);
        let response = self.service.call(routed).await;
        response.map_err(|_| s3_error!(InternalError, "the response could not be encoded"))
    }

    async fn post_object(
        &self,
        request: &Parts,
        mut target: Target,
        incoming: Incoming,
        exchange: &Exchange,
    ) -> S3Result<HttpResponse> {
        exchange.with(|facts| facts.operation = Some("PostObject".to_owned()));
        guard::check_headers(&request.method, &request.headers, "post_object")?;
        let now_ms = self.shared.now_ms();
        let (fields, payload) =
            form::receive(&self.authenticator, request, &target, incoming, now_ms).await?;
        fields.get("key").clone_into(&mut target.key);
        let put = Verified {
            access_key: Some(fields.access_key()?.to_owned()),
            target,
            headers: fields.headers()?,
            query: Query(Vec::new()),
            exchange: exchange.clone(),
        };
        exchange.with(|facts| facts.payload = Some(payload));
        let mut response = self.route(&Method::PUT, put, s3s::Body::empty()).await?;
        if response.status().is_success() {
            let scheme = self.shared.scheme_of(&request.headers);
            let (host, path) = (text(&request.headers, "host"), request.uri.path());
            fields.acknowledge(&mut response, &format!("{scheme}://{host}{path}"));
        }
        Ok(response)
    }
}
