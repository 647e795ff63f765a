//! The request pipeline: every step between a connection and a handler, in order.
//!
//! [`Pipeline::serve`] has the steps that every response passes, including errors. [`Pipeline::filter`] has the steps that can
//! reject a request.

use crate::aggregation::Aggregation;
use crate::audit::Auditor;
use crate::body::ResponseBody;
use crate::fairness::{self, Classification, Fairness};
use crate::filters::authentication::WatchCredentials;
use crate::filters::dashboard::DashboardFilter;
use crate::filters::request_info::{self, RequestInfo};
use crate::filters::{audit, authentication, headers, timeout};
use crate::listener::Client;
use crate::metrics::{Measured, Metrics};
use crate::pages::{self, Dashboard, DashboardRoute};
use crate::request::HttpRequest;
use crate::response::status_response;
use crate::routes::Routes;
use http::{Request, Response, header};
use hyper::body::Incoming;
use orlop_admission::context::RequestCx;
use orlop_apimachinery::Status;
use orlop_apimachinery::user::GROUP_UNAUTHENTICATED;
use orlop_auth::audit::AuditTrail;
use orlop_auth::authn::{Authenticator, Certificate};
use orlop_auth::authz::{UnionAuthorizer, not_found_or};
use orlop_auth::impersonate;
use orlop_cacher::cache::WatchCache;
use orlop_cacher::status;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The filters that an HTTP request passes, and the routes behind them.
pub(crate) struct Pipeline {
    pub(crate) cache: Arc<WatchCache>,
    pub(crate) aggregation: Arc<Aggregation>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) auditor: Option<Arc<Auditor>>,
    pub(crate) dashboard: Dashboard,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) fairness: Arc<Fairness>,
    pub(crate) authorizer: Arc<UnionAuthorizer>,
    pub(crate) routes: Routes,
    pub(crate) request_timeout: Duration,
    /// The size limit of request bodies, in bytes.
    pub(crate) max_body: usize,
}

impl Pipeline {
    /// Handles one request.
    pub(crate) async fn serve(
        self: Arc<Self>,
        client: Client,
        request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        // 1. Parse the request.
        let (began, version) = (Instant::now(), request.version());
        let mut request = HttpRequest::new(request, client.connection.clone(), self.max_body);
        let info = RequestInfo::resolve(&self.cache, &self.aggregation, &request);
        let (verb, is_endless) = (info.verb, info.is_endless());
        let (body, accept) = (request.body_slot(), request.headers.get(header::ACCEPT).cloned());
        let is_watch = info.attributes().verb == "watch";
        let watcher = is_watch.then(|| WatchCredentials::of(&client.certificate, &request.headers)).flatten();

        // 2. Start its metrics, its trace and its audit record.
        let id = audit::id(&mut request.headers);
        let mut measured = Measured::begin(&self.cache, &mut request, &info.route, verb, began);
        let record = self
            .auditor
            .as_ref()
            .map(|auditor| audit::receive(auditor, &id, &request, &info.route, info.is_stream));
        request.audit.clone_from(&record);

        // 3 to 11. Filter it and call its handler.
        let outcome = measured.around(pin!(self.filter(&client.certificate, request, info))).await;
        let mut response = outcome.unwrap_or_else(|status| status_response(&status));

        // 12. Complete the response.
        if let Some(record) = &record {
            audit::answered(record, &response);
        }
        headers::encode_status(&mut response, accept.as_ref());
        body.drain().await;
        headers::add_defaults(&mut response, &id);
        if let Some(watcher) = watcher.filter(|_| response.status().is_success()) {
            response = response.map(|events| watcher.guard(self.clone(), events));
        }
        client.listener.finish_response(&mut response, version, is_endless);

        // 13. End the metrics and the trace. The audit record of a stream ends with the stream.
        let code = response.status().as_u16();
        if code >= 500 {
            tracing::warn!(request_id = id, verb, code, "request failed");
        }
        measured.end(response.status(), &id, client.certificate_expiry);
        Ok(match record {
            Some(record) => audit::attach(record, response),
            None => response,
        })
    }

    async fn filter(
        &self,
        certificate: &Certificate,
        request: HttpRequest,
        mut info: RequestInfo,
    ) -> Result<Response<ResponseBody>, Status> {
        // 3. Recognize dashboard paths and browsers.
        let dashboard = DashboardFilter::begin(&self.dashboard, certificate, &request, &mut info).await?;
        let certificate = dashboard.certificate.as_ref().unwrap_or(certificate);

        // 4. Choose the timeout, and count the request as in flight.
        let limit = timeout::requested(self.request_timeout, &request.query, info.is_stream)?;
        let in_flight = (!info.is_stream).then(|| self.metrics.enter(&request.method));

        // 5. Authenticate. A failure is audited too.
        let authenticated = match &dashboard.user {
            Some(user) => Some(user.clone()),
            None => {
                authentication::authenticate(
                    &self.authenticator,
                    &self.dashboard,
                    certificate,
                    &request.headers,
                    &request.path,
                )
                .await?
            }
        };
        let attributes = info.attributes();
        if let Some(record) = &request.audit {
            record.begin(authenticated.as_deref(), &attributes).await;
        }
        let authenticated = authenticated.ok_or_else(status::unauthorized)?;
        let is_anonymous = authenticated.in_group(GROUP_UNAUTHENTICATED);
        if !is_anonymous {
            request.keep_connection();
        }

        // 6. Impersonate, unless the path has determined the user.
        let user = match dashboard.user {
            None => impersonate::effective(&self.authorizer, authenticated.clone(), &request.headers).await?,
            Some(_) => authenticated.clone(),
        };
        if let Some(record) = request.audit.as_ref().filter(|_| !Arc::ptr_eq(&authenticated, &user)) {
            record.impersonated(&user);
        }
        let mut cx = RequestCx::new(user, request.header(header::USER_AGENT).unwrap_or_default());
        cx.audit = request.audit.clone().map(|record| record as Arc<dyn AuditTrail>);

        // 7. Wait for a seat (API Priority and Fairness). Streams need no seat and have no deadline, except for the start of
        // a watch or of an anonymous client's stream.
        let is_unbounded = info.is_stream && attributes.verb != "watch" && !is_anonymous;
        let (classification, seat) = if is_unbounded {
            (Classification::default(), Ok(None))
        } else {
            let width = || fairness::width(&self.cache, &info.route, attributes.verb, &request.query);
            self.fairness.enter(&cx.user, &attributes, width).await
        };
        let outcome = match seat {
            Err(reason) => {
                self.metrics.rejected.fetch_add(1, Ordering::Relaxed);
                let path = pages::without_secret(&info.path);
                tracing::debug!(user = cx.user.name, verb = attributes.verb, %path, why = ?reason, "request rejected by flow control");
                Err(status::too_many_requests())
            }
            // 8. Enforce the deadline while the seat is held.
            Ok(_seat) => {
                let work = pin!(async {
                    // 9. Authorize. The dashboard checks permissions itself, for each thing that it shows.
                    match dashboard.route {
                        DashboardRoute::Public => return pages::public(&self.dashboard, request).await,
                        DashboardRoute::Query => {
                            return pages::api_request(&self.dashboard, (&cx.user, certificate), request)
                                .await;
                        }
                        DashboardRoute::Api | DashboardRoute::Link => {}
                    }
                    let selection = request_info::selection(&request, &cx);
                    let (audit, user) = (cx.audit.as_deref(), &*cx.user);
                    cx.peer_view = match self
                        .authorizer
                        .authorize_selection(audit, user, &attributes, &selection)
                        .await
                    {
                        Ok(view) => view,
                        Err(denial) => return Err(not_found_or(denial, &self.cache, user, &attributes).await),
                    };
                    if info.is_stream {
                        request.keep_connection();
                    }

                    // 10. Call the handler. Admission runs there, once the body is decoded.
                    self.routes.handle(&cx, request, &info).await
                });
                timeout::enforce((!is_unbounded).then_some(limit), work).await
            }
        };
        drop(in_flight);

        // 11. Add the headers that the steps above have produced. Errors get them too.
        let mut response = outcome.unwrap_or_else(|status| status_response(&status));
        headers::add_warnings(&mut response, &cx);
        Ok(dashboard.finish(classification.add_headers(response)).await)
    }
}
