//! Whoever waits for the cluster may be ended before the patience of the configuration is over. Then what was begun for him ends as if it
//! were over: by the same ways out, so that nothing is left half done in this client.

use std::future::{Future, pending};
use std::pin::pin;

use cairn_protocol::{ErrorCode, Failure};
use tokio_util::sync::CancellationToken;

tokio::task_local! {
    static GIVEN_UP: CancellationToken;
}

/// Does `work`, which waits for nothing and nobody any more once `end` is reached: operations of [`crate::FileSystem`] and
/// [`crate::OpenFile`] in it then fail soon, as they do when no namenode answers, and may have happened or not. Tasks that it has begun go on.
pub async fn until<T>(end: impl Future<Output = ()>, work: impl Future<Output = T>) -> T {
    let token = CancellationToken::new();
    let mut work = pin!(GIVEN_UP.scope(token.clone(), work));
    tokio::select! {
        biased;
        done = &mut work => return done,
        () = end => token.cancel(),
    }
    work.await
}

/// Returns once whoever this is done for does not wait any more: never, outside of [`until`]. Cancel-safe.
pub async fn given_up() {
    match GIVEN_UP.try_with(CancellationToken::clone) {
        Ok(token) => token.cancelled().await,
        Err(_) => pending().await,
    }
}

/// What `wait` comes to, unless that is given up first. As cancel-safe as `wait`, which is dropped then.
pub(crate) async fn unless_given_up<T>(wait: impl Future<Output = T>) -> Result<T, Failure> {
    tokio::select! {
        biased;
        done = wait => Ok(done),
        () = given_up() => Err(failure()),
    }
}

/// True if it is so.
pub fn is_given_up() -> bool {
    GIVEN_UP.try_with(CancellationToken::is_cancelled) == Ok(true)
}

/// Why nothing came of it.
pub(crate) fn failure() -> Failure {
    Failure::new(ErrorCode::TimedOut, "cancelled")
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::{given_up, is_given_up, unless_given_up, until};

    #[tokio::test]
    async fn what_waits_ends_with_the_one_it_is_done_for() {
        let work = async {
            assert!(!is_given_up());
            let waited = unless_given_up(pending::<()>()).await;
            assert!(waited.is_err() && is_given_up());
            unless_given_up(ready(7)).await.ok()
        };
        assert_eq!(until(ready(()), work).await, Some(7));
        assert!(!is_given_up());
    }

    #[tokio::test]
    async fn nothing_is_given_up_while_somebody_waits() {
        let work = unless_given_up(ready(7));
        assert_eq!(until(pending(), work).await.ok(), Some(7));
        tokio::select! {
            biased;
            () = given_up() => panic!("nobody began it"),
            () = ready(()) => {}
        }
    }
}
