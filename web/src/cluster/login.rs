//! The log-in form, and the name of the user who has logged in.
//!
//! The password is kept only until a node responds. The [`Pool`] keeps the token in memory.

use super::connection::{self, Connection, LoginState, Pool};
use crate::browser::dom::{self, Result};
use crate::browser::handle::Handle;
use raft_kv_admin::health::capitalize;
use raft_kv_protocol::api::{Name, Secret};
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::wire::{Credentials, Frame};
use web_sys::{Element, Event};

/// Shows the form whenever a node demands a log-in.
pub struct Login {
    handle: Handle<Self>,
    tab: Element,
    pool: Option<Pool>,
    attempt: Option<Attempt>,
}

/// A log-in in progress.
struct Attempt {
    user: Name,
    password: Secret,
    connection: Connection,
}

impl Login {
    /// Takes over the elements `#login` and `#account` within `tab`.
    pub fn mount(tab: &Element) -> Result<Handle<Self>> {
        let form = dom::find(tab, "#login form")?;
        Handle::new(|handle| {
            handle.listen(&form, "submit", Self::on_submit)?;
            Ok(Self { handle, tab: tab.clone(), pool: None, attempt: None })
        })
    }

    /// Clears the form, and follows the log-in state of `pool`.
    pub fn attach(&mut self, pool: Option<Pool>) -> Result {
        if let Some(pool) = &pool {
            let handle = self.handle.clone();
            pool.on_login_change(Box::new(move || handle.update(Self::draw)));
        }
        (self.pool, self.attempt) = (pool, None);
        dom::set_value(&self.find("#login-user")?, "")?;
        dom::set_value(&self.find("#login-password")?, "")?;
        self.set_message("")?;
        self.draw()
    }

    fn on_submit(&mut self, event: &Event) -> Result {
        event.prevent_default();
        let Some(pool) = self.pool.as_ref().filter(|pool| pool.seed().is_own) else {
            return Ok(());
        };
        let (handle, password) = (self.handle.clone(), self.find("#login-password")?);
        let on_event = move |event| handle.update(|login| login.on_connection_event(event));
        self.attempt = Some(Attempt {
            user: dom::value(&self.find("#login-user")?).into(),
            password: Secret::new(dom::value(&password)),
            connection: pool.connect_for_login(Box::new(on_event)),
        });
        dom::set_value(&password, "")?;
        self.set_message("Logging in…")
    }

    fn on_connection_event(&mut self, event: connection::Event) -> Result {
        let Some(Attempt { user, password, connection }) = &self.attempt else { return Ok(()) };
        match event {
            connection::Event::Opened { .. } => {
                let (user, password) = (user.clone(), password.clone());
                connection.send(&Frame::LogIn(Credentials::Password { user, password }));
                Ok(())
            }
            connection::Event::Frame(Frame::LoggedIn(result)) => self.finish(user.clone(), result),
            connection::Event::Frame(_) => Ok(()),
            connection::Event::Closed { reason } => {
                self.set_message(reason.as_deref().unwrap_or("No connection. Retrying…"))
            }
        }
    }

    fn finish(&mut self, user: Name, result: std::result::Result<Secret, Error>) -> Result {
        self.attempt = None;
        self.set_message(&match &result {
            Ok(_) => String::new(),
            Err(Error::Auth { reason: AuthError::LoginFailed }) => {
                "Wrong user name or password.".to_owned()
            }
            Err(Error::Overloaded { .. }) => "Too many attempts. Retry in a moment.".to_owned(),
            Err(error) => format!("The log-in failed: {error}."),
        })?;
        if let (Ok(token), Some(pool)) = (result, &self.pool) {
            pool.set_token(user, token);
        }
        self.draw()
    }

    fn draw(&mut self) -> Result {
        let pool = self.pool.as_ref();
        let state = pool.map_or(LoginState::Accepted, Pool::login_state);
        let (user, is_trusted) =
            (pool.and_then(Pool::user), pool.is_some_and(|it| it.seed().is_own));
        dom::set_hidden(&self.find("#account")?, user.is_none())?;
        dom::set_text(&self.find("#account bdi")?, user.as_deref().unwrap_or_default());

        let ended = if let LoginState::Ended(error) = &state { Some(explain(error)) } else { None };
        let title = if ended.is_some() { "Your access has ended" } else { "Log in" };
        dom::set_text(&self.find("#login h2")?, title);
        let reason = if let Some(reason) = &ended {
            reason
        } else if !is_trusted {
            "This cluster requires a log-in. To protect your password, open the page that one of \
             its nodes serves, and log in there."
        } else if state == LoginState::Expired {
            "Your log-in has ended: it has expired, or your password was changed, or your user was \
             deleted. Enter your password again, or log out."
        } else {
            "This cluster requires a log-in. You get the same permissions as in any other client. \
             If your user has a certificate and no password, open the page with raft-cli ui."
        };
        dom::set_text(&self.find("#login-reason")?, reason);
        dom::set_hidden(&self.find("#login form")?, !is_trusted || ended.is_some())?;
        // Another user must log out first, which clears what this one could see.
        let user_field = self.find("#login-user")?;
        user_field.toggle_attribute_with_force("readonly", user.is_some())?;

        let (section, is_required) = (self.find("#login")?, state == LoginState::Required);
        let was_hidden = section.has_attribute("hidden");
        dom::set_hidden(&section, state == LoginState::Accepted)?;
        if was_hidden && is_required { dom::focus(&user_field) } else { Ok(()) }
    }

    fn set_message(&self, text: &str) -> Result {
        dom::set_text(&self.find("#login-message")?, text);
        Ok(())
    }

    fn find(&self, selector: &str) -> Result<Element> {
        dom::find(&self.tab, selector)
    }
}

/// What has ended, and what to do, if no log-in at the page helps against `error`.
fn explain(error: &Error) -> String {
    let cause = match error {
        Error::Auth { reason: AuthError::LoginFailed } => {
            "the password was changed, or the user was deleted".to_owned()
        }
        Error::Auth { reason: AuthError::PermissionDenied } => {
            "the certificate’s user does not exist any more".to_owned()
        }
        Error::Denied { reason } => reason.clone(),
        error => error.to_string(),
    };
    let advice = "Once you have valid credentials, start raft-cli ui again with them, or reload \
                  this page if your browser has the certificate.";
    format!("{}. {advice}", capitalize(&cause))
}
