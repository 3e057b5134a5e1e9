//! Sends one record batch to each of several partitions, on the client's own thread. From another thread, each record would
//! wake the client.

use krafka::{KrafkaError, Record, Result, producer::Producer};
use std::{panic, sync::Arc, time::Duration};
use tokio::{
    task::{JoinSet, coop::unconstrained},
    time::{Instant, timeout_at},
};

/// Long enough that only the flush at the end of a round closes a record batch.
pub(super) const LINGER: Duration = Duration::from_secs(2);

/// Returns the result of each record. Call it within the client's runtime.
pub(super) async fn send(
    producer: Arc<Producer>,
    batches: Vec<Vec<Record>>,
    limit: Duration,
) -> Result<Vec<Vec<Result<()>>>> {
    let mut task = JoinSet::new();
    task.spawn(async move { produce(&producer, batches, limit).await });
    match task.join_next().await {
        Some(Ok(results)) => results,
        Some(Err(error)) if error.is_panic() => panic::resume_unwind(error.into_panic()),
        _ => Err(no_response()),
    }
}

async fn produce(producer: &Producer, batches: Vec<Vec<Record>>, limit: Duration) -> Result<Vec<Vec<Result<()>>>> {
    let mut round = Vec::with_capacity(batches.len());
    for records in batches {
        let mut handles = Vec::with_capacity(records.len());
        for record in records {
            handles.push(producer.enqueue(record).await?);
        }
        round.push(handles);
    }

    let deadline = Instant::now() + limit + LINGER;

    // After a timeout, the partitions that have responded still count.
    timeout_at(deadline, producer.flush()).await.unwrap_or(Ok(()))?;

    let mut results = Vec::with_capacity(round.len());
    for handles in round {
        let mut of_batch = Vec::with_capacity(handles.len());
        for handle in handles {
            // Tokio's task budget would make a finished handle look pending.
            let result = timeout_at(deadline, unconstrained(handle)).await;
            of_batch.push(result.unwrap_or_else(|_| Err(no_response())).map(drop));
        }

        results.push(of_batch);
    }

    Ok(results)
}

fn no_response() -> KrafkaError {
    KrafkaError::DeliveryTimeout { possibly_written: true, message: "no response".to_owned() }
}
