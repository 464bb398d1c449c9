//! Execution of one round of analysis queries.

use futures::future::join_all;

use crate::core::analysis::evaluator::Question;
use crate::core::analysis::series::Answer;
use crate::core::rollout::observation::{Measured, NotMeasured};
use crate::metrics::Metrics;

/// Runs the queries concurrently and returns the results in the same order.
pub async fn measure(metrics: Option<&dyn Metrics>, questions: Vec<Question>) -> Vec<Measured> {
    join_all(questions.into_iter().map(|question| one(metrics, question))).await
}

async fn one(metrics: Option<&dyn Metrics>, question: Question) -> Measured {
    // This evaluator reads only pod status.
    if question.queries.is_empty() {
        return Measured { question, answer: Ok(Answer::default()) };
    }
    let Some(metrics) = metrics else {
        let message = "no Prometheus specified: use --prometheus-url or --prometheus-service".to_owned();
        return Measured { question, answer: Err(NotMeasured { message, lasting: true }) };
    };
    let answer = metrics.ask_all(&question.queries, question.at).await;
    let answer = answer.map_err(|error| NotMeasured { lasting: error.is_lasting(), message: error.to_string() });
    Measured { question, answer }
}
