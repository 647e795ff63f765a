//! Reads a long list page by page, so that it is never in memory as a whole.

use super::Api;
use super::requests::Requests;
use crate::api::{ApiError, ListOptions, ResourceRef};
use crate::https::Page;
use futures::future::BoxFuture;
use orlop_types::{Decode, DecodeError};

/// The number of objects in one response.
const PAGE_SIZE: &str = "5000";

impl<K: Decode> Api<'_, K> {
    /// Like [`Self::list_each`], but calls `visit` with each object as its page arrives. It needs a client over HTTPS.
    pub async fn list_in_pages(
        &self,
        options: &ListOptions,
        mut visit: impl FnMut(Result<K, DecodeError>),
    ) -> Result<(), ApiError> {
        let mut token = String::new();
        loop {
            let page = self.requests.page(options, &token).await?;
            page.list.items.into_iter().map(K::from_object).for_each(&mut visit);

            if page.next.is_empty() {
                return Ok(());
            }
            token = page.next;
        }
    }
}

impl<'a> Requests<'a> {
    fn page(self, options: &'a ListOptions, token: &'a str) -> BoxFuture<'a, Result<Page, ApiError>> {
        let namespace = if self.namespace.is_empty() { &options.namespace } else { self.namespace };
        let parameters = [
            ("limit", PAGE_SIZE),
            ("continue", token),
            ("labelSelector", &options.label_selector),
            ("fieldSelector", &options.field_selector),
        ];

        self.limit(Box::pin(async move {
            Page::read(&self.client.query(ResourceRef::new(self.resource, namespace, ""), &parameters).await?)
        }))
    }
}
