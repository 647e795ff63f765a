//! The `Auth` service. Authentication is always enabled and there is no user database: each client sees the user and
//! roles in its certificate.

use super::Session;
use crate::permissions::Role;
use crate::wire;
use orlop_grpc::{Reply, Requests, Status};

const READ: i32 = 0;
const READ_WRITE: i32 = 2;

impl Session {
    pub(super) async fn auth(&self, method: &str, requests: Requests) -> Result<Reply, Status> {
        let header = self.header_now();
        let names = |names| Reply::one(&wire::Names { header: header.clone(), names });
        Ok(match method {
            "AuthStatus" => Reply::one(&wire::AuthStatusResponse { header: header.clone(), enabled: true }),
            "AuthEnable" => self.done(),
            "UserList" => names(vec![self.permissions.user.clone()]),
            "RoleList" => names(self.permissions.role_names()),
            "UserGet" => {
                if requests.one::<wire::Named>().await?.name != self.permissions.user {
                    return Err(Status::failed_precondition("etcdserver: user name not found"));
                }
                names(self.permissions.role_names())
            }
            "RoleGet" => {
                let wire::Named { name } = requests.one().await?;
                let role = Role::parse(if name == "root" { "write=" } else { &name });
                let role =
                    role.ok_or_else(|| Status::failed_precondition("etcdserver: role name not found"))?;
                let (kind, span) = (if role.writes { READ_WRITE } else { READ }, role.span());
                let permissions = vec![wire::Permission { kind, key: span.start, range_end: span.end }];
                Reply::one(&wire::AuthRoleGetResponse { header, permissions })
            }
            _ => {
                return Err(Status::unimplemented(
                    "Orlop's store takes users and roles from client certificates; create one with `orlop store credentials`",
                ));
            }
        })
    }
}
