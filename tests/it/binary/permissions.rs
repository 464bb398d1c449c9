//! `check` and the preflight report missing permissions, with the RBAC manifests that grant them. `check` also reports
//! a missing namespace.

use std::sync::Arc;

use kapr::sandbox::{Fault, StatusError};

use super::process::{Cluster, TestDir};

#[tokio::test(flavor = "multi_thread")]
async fn check_grant_fails_if_the_permissions_cannot_be_checked() {
    let workdir = TestDir::new();
    let cluster = Cluster::start(&workdir).await;
    cluster.sandbox.intercept(Some(Arc::new(|_, request| {
        let is_review = request.path.ends_with("/selfsubjectaccessreviews");
        if is_review { Fault::Error(StatusError::new(403, "Forbidden", "no reviews")) } else { Fault::None }
    })));
    workdir.run(&["check", "-n", "shop", "--grant"]).assert_error(7, &["cannot determine the missing permissions"]);
}
