//! Stores finished spans in memory. A real service would send them to its collector.

use std::sync::{Arc, Mutex, PoisonError};

use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use tracing_subscriber::layer::SubscriberExt;

#[derive(Clone, Debug, Default)]
pub(crate) struct EndedSpans(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for EndedSpans {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(batch);
        Ok(())
    }
}

impl EndedSpans {
    /// Installs this exporter for all spans, as a service would install its collector's exporter.
    pub(crate) fn install() -> Self {
        let spans = Self::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(spans.clone()).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("shop"));
        let subscriber = tracing_subscriber::registry().with(layer);
        tracing::subscriber::set_global_default(subscriber).expect("the only subscriber");
        spans
    }

    /// All spans that have ended so far.
    pub(crate) fn all(&self) -> Vec<SpanData> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The text of a field, if the span has it.
pub(crate) fn field(span: &SpanData, name: &str) -> Option<String> {
    let field = span.attributes.iter().find(|field| field.key.as_str() == name)?;
    Some(field.value.as_str().into_owned())
}
