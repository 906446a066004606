//! The users part of the Admin API.

use std::sync::Arc;

use control::meta_leader::MetaLeader;
use internal::meta_command::Command;
use proto::failure;
use proto::v1::{
    DropUserRequest, DropUserResponse, Failure, ListUsersRequest, ListUsersResponse, PutTokenIssuerRequest,
    PutTokenIssuerResponse, PutUserRequest, PutUserResponse,
};
use runtime::security::tokens::Verifier;

pub(crate) struct Users {
    pub meta: Arc<MetaLeader>,
}

impl Users {
    pub(crate) async fn list_users(&self, _: ListUsersRequest) -> Result<ListUsersResponse, Failure> {
        let state = self.meta.state().await?;
        let mut users = state.users_message().unwrap_or_default().users;
        users.iter_mut().for_each(|user| user.credentials.clear());
        Ok(ListUsersResponse { users })
    }

    pub(crate) async fn put_user(&self, request: PutUserRequest) -> Result<PutUserResponse, Failure> {
        self.meta.propose(Command::PutUser(request)).await?;
        Ok(PutUserResponse {})
    }

    pub(crate) async fn drop_user(&self, request: DropUserRequest) -> Result<DropUserResponse, Failure> {
        self.meta.propose(Command::DropUser(request)).await?;
        Ok(DropUserResponse {})
    }

    pub(crate) async fn put_token_issuer(
        &self,
        request: PutTokenIssuerRequest,
    ) -> Result<PutTokenIssuerResponse, Failure> {
        if request.token_issuer.as_ref().and_then(Verifier::new).is_none() {
            let message = "the token issuer needs an issuer, an audience, and a JSON Web Key Set with an RSA or \
                           P-256 key";
            return Err(failure::invalid(message));
        }
        self.meta.propose(Command::PutTokenIssuer(request)).await?;
        Ok(PutTokenIssuerResponse {})
    }
}
