//! Splits documents into requests that a server accepts.

use api::limits::JSON_BYTES_MAX;
use serde_json::Value;

/// The most documents that a server accepts in one request.
const DOCUMENTS_PER_REQUEST_MAX: usize = 500;

/// Each batch comes with the number of its first document, and leaves room for the documents in `beside`.
pub(super) fn batches<'a>(documents: &'a [Value], beside: &[Value]) -> Vec<(usize, &'a [Value])> {
    let reserved: usize = beside.iter().map(size).sum();
    let (mut batches, mut first, mut bytes) = (Vec::new(), 0, reserved);
    for (number, size) in documents.iter().map(size).enumerate() {
        if number > first && (beside.len() + number - first >= DOCUMENTS_PER_REQUEST_MAX || bytes + size > JSON_BYTES_MAX / 2) {
            batches.push((first, &documents[first..number]));
            (first, bytes) = (number, reserved);
        }
        bytes += size;
    }
    batches.push((first, &documents[first..]));
    batches
}

/// The numbers of the documents in each request of a plan. A plan stores nothing, so every request repeats the objects that apps refer to.
pub(super) fn of_plan(documents: &[Value]) -> Vec<Vec<usize>> {
    let objects = documents.iter().take_while(|document| !document["spec"]["components"].is_object()).count();
    let (beside, apps) = documents.split_at(if batches(&documents[..objects], &documents[..objects]).len() == 1 { objects } else { 0 });
    let numbers = |(first, batch): (usize, &[Value])| (0..beside.len()).chain((first..first + batch.len()).map(|at| at + beside.len()));
    batches(apps, beside).into_iter().map(|batch| numbers(batch).collect()).collect()
}

fn size(document: &Value) -> usize {
    document.to_string().len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn splits_documents_into_batches_by_count_and_size() {
        let sizes = |documents: &[serde_json::Value]| {
            batches(documents, &[]).iter().map(|(first, batch)| (*first, batch.len())).collect::<Vec<_>>()
        };
        assert_eq!(sizes(&vec![serde_json::json!({}); 3]), [(0, 3)]);
        assert_eq!(sizes(&vec![serde_json::json!({}); 1_001]), [(0, 500), (500, 500), (1_000, 1)]);
        let large = serde_json::json!({ "a": "x".repeat(JSON_BYTES_MAX / 3) });
        assert_eq!(sizes(&vec![large; 3]), [(0, 1), (1, 1), (2, 1)]);
    }

    #[test]
    fn every_request_of_a_plan_has_the_shared_objects() {
        let requests = |objects: usize, apps: usize| {
            let documents = [vec![json!({"kind": "Secret"}); objects], vec![json!({"spec": {"components": {}}}); apps]].concat();
            of_plan(&documents).iter().map(|numbers| (numbers[0], numbers[numbers.len() - 1], numbers.len())).collect::<Vec<_>>()
        };
        assert_eq!(requests(2, 0), [(0, 1, 2)]);
        assert_eq!(requests(2, 600), [(0, 499, 500), (0, 601, 104)]);
        assert_eq!(requests(300, 300), [(0, 499, 500), (500, 599, 100)]);
    }
}
