# The functions of the scripts in table.rs. Those also have $N, the size, and $API, $DATA, $GATEWAY, $GUESTS and $REGISTRY.
set -euo pipefail

shoal() { "$SHOAL" "$@"; }

# object KIND NAME SPEC
object() { printf -- '---\napiVersion: shoal.dev/v1\nkind: %s\nmetadata: {name: %s}\nspec: {%s}\n' "$@"; }

# app NAME FIELDS [MORE_COMPONENTS]: its component `web` has the host NAME.localhost.
app() { object App "$1" "components: {web: {routes: [{host: $1.localhost}], $2}, ${3:-}}"; }

# apps FIELDS: app-1 to app-$N.
apps() { for at in $(seq "$N"); do app "app-$at" "$1"; done; }

# Applies its input, and keeps it in app.yaml.
deploy() { cat > app.yaml && shoal apply --accept-permissions --no-gate; }

# files DIRECTORY COUNT BYTES: random text.
files() {
    mkdir -p "$1"
    head -c $(($2 * $3 * 3 / 4)) /dev/urandom | base64 -w 0 | split -b "$3" -a 5 -d --additional-suffix .html - "$1/"
}

# volume COUNT BYTES: an empty Volume `notes`, and data.tar with such files.
volume() { object Volume notes 'maxBytes: 256Mi' | deploy && files data "$1" "$2" && tar -cf data.tar data; }

# same_files ARCHIVE: it has the files of `volume`.
same_files() { mkdir copy && tar -xf "$1" -C copy && diff -r data copy/data; }

store() { object Store shop 'buckets: {carts: {}}' | deploy; }
KEYS="$API/v1/namespaces/default/stores/shop/buckets/carts/keys"

# repeat COUNT URL [OPTIONS]: requests on one connection, which all must succeed. The URL ends with the number of the request.
repeat() { curl --silent --show-error --fail --fail-early --noproxy '*' "${@:3}" "$2[1-$1]"; }

# requests APP [OPTIONS]
requests() { repeat "$N" "$GATEWAY/?" --header "Host: $1.localhost" "${@:2}"; }

# printed COUNT PATTERN: so many lines of the measured script's output match.
printed() { [ "$(grep -c -- "$2" output)" = "$1" ] || { echo "$1 lines should have $2: $(head -c 200 output)" >&2 && false; }; }

HELLO="source: $GUESTS/hello.wasm"
LIBRARY="oci://$REGISTRY/markdown:1"

# wiki SOURCE: the fields of a component with that dependency.
wiki() { echo "source: $GUESTS/wiki-web.wasm, uses: {'acme:markdown': '$1'}"; }

# push_library LETTER: the letter names a custom section, which changes the digest.
push_library() { { cat "$GUESTS/wiki_markdown.wasm" && printf '\0\2\1%s' "$1"; } > library.wasm && shoal push library.wasm "$LIBRARY"; }
