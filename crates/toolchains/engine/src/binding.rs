//! How values pass between Rust and JavaScript.

use std::{any::Any, ops::Deref, rc::Rc};

use rquickjs::{
    Class, Ctx, Error, Exception, FromJs, IntoJs, JsLifetime, Result, TypedArray, Value,
    class::{JsClass, Readable, Trace, Tracer},
    function::{Constructor, Function, This},
};

/// The context is never freed, so its values may live as long as they like.
pub type Object = rquickjs::Object<'static>;

/// An error whose text starts with `CODE: ` gets that as its `code`.
pub type Fallible<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Adds a function to `host`. Its body may use `?`.
macro_rules! export {
    ($host:ident, $name:ident($($argument:ident: $kind:ty),*) $body:block) => {{
        let body = |$($argument: $kind),*| -> $crate::binding::Fallible<_> { let value = $body; Ok(value) };
        let function = move |$($argument: $kind),*| $crate::binding::Throwing(body($($argument),*));
        $host.set(stringify!($name), rquickjs::function::Func::from(function)).expect("an object takes a property");
    }};
}
pub(crate) use export;

pub struct Throwing<T>(pub Fallible<T>);

/// Becomes a `Uint8Array`.
pub struct Bytes(pub Vec<u8>);

/// A string in which lone surrogates are replaced.
pub struct Text(pub String);

/// A `Uint8Array`, or a string as UTF-8. It must not be borrowed while JavaScript runs.
pub enum Input {
    Array(TypedArray<'static, u8>),
    Text(Text),
}

/// An opaque object, which is dropped with its last reference.
pub struct Handle<T>(pub Rc<T>);

struct Opaque(Rc<dyn Any>);

pub fn error_value<'js>(context: &Ctx<'js>, message: &str) -> Result<Value<'js>> {
    let error = Exception::from_message(context.clone(), message)?.into_object();
    let is_code = |word: &&str| word.bytes().all(|letter| letter.is_ascii_uppercase() || letter == b'_');
    if let Some(code) = message.split_once(": ").map(|(first, _)| first).filter(is_code) {
        error.set("code", code)?;
    }
    Ok(error.into_value())
}

impl<'js, T: IntoJs<'js>> IntoJs<'js> for Throwing<T> {
    fn into_js(self, context: &Ctx<'js>) -> Result<Value<'js>> {
        match self.0 {
            Ok(value) => value.into_js(context),
            Err(_) if context.has_exception() => Err(Error::Exception),
            Err(error) => Err(context.throw(error_value(context, &error.to_string())?)),
        }
    }
}

impl<'js> IntoJs<'js> for Bytes {
    /// A copy counts towards the next garbage collection.
    fn into_js(self, context: &Ctx<'js>) -> Result<Value<'js>> {
        TypedArray::<u8>::new_copy(context.clone(), self.0).map(TypedArray::into_value)
    }
}

impl<'js> FromJs<'js> for Text {
    fn from_js(context: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        let text = rquickjs::String::from_js(context, value)?;
        text.to_string().or_else(|_| well_formed(context, text)).map(Self)
    }
}

fn well_formed<'js>(context: &Ctx<'js>, text: rquickjs::String<'js>) -> Result<String> {
    context.eval::<Function, _>("''.toWellFormed")?.call((This(text),))
}

impl FromJs<'static> for Input {
    fn from_js(context: &Ctx<'static>, value: Value<'static>) -> Result<Self> {
        if value.is_string() { Text::from_js(context, value).map(Self::Text) } else { TypedArray::from_value(value).map(Self::Array) }
    }
}

impl Input {
    pub fn into_vec(self) -> Vec<u8> {
        match self {
            Self::Array(_) => self.to_vec(),
            Self::Text(text) => text.0.into_bytes(),
        }
    }
}

/// QuickJS leaves an exception pending when it is asked for the bytes of a detached array. It would replace the next error of the host.
pub fn unless_detached<T>(context: &Ctx<'_>, bytes: Option<T>) -> Option<T> {
    if bytes.is_none() {
        context.catch();
    }
    bytes
}

impl Deref for Input {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            // SAFETY: only JavaScript changes or detaches the buffer, and none runs during the borrow.
            Self::Array(array) => unless_detached(array.ctx(), unsafe { array.as_bytes() }).unwrap_or_default(),
            Self::Text(text) => text.0.as_bytes(),
        }
    }
}

impl<T> Handle<T> {
    pub fn new(value: T) -> Self {
        Self(Rc::new(value))
    }
}

impl<T> Deref for Handle<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<'js, T: 'static> IntoJs<'js> for Handle<T> {
    fn into_js(self, context: &Ctx<'js>) -> Result<Value<'js>> {
        Class::instance(context.clone(), Opaque(self.0)).map(Class::into_value)
    }
}

impl<'js, T: 'static> FromJs<'js> for Handle<T> {
    fn from_js(context: &Ctx<'js>, value: Value<'js>) -> Result<Self> {
        let any = Rc::clone(&Class::<Opaque>::from_js(context, value)?.borrow().0);
        any.downcast().map(Self).map_err(|_| Error::new_from_js("handle", std::any::type_name::<T>()))
    }
}

impl<'js> Trace<'js> for Opaque {
    fn trace<'a>(&self, _: Tracer<'a, 'js>) {}
}

// SAFETY: it holds no value of JavaScript.
unsafe impl JsLifetime<'_> for Opaque {
    type Changed<'to> = Self;
}

impl<'js> JsClass<'js> for Opaque {
    const NAME: &'static str = "Handle";
    type Mutable = Readable;

    fn constructor(_: &Ctx<'js>) -> Result<Option<Constructor<'js>>> {
        Ok(None)
    }
}
