//! The default projects of popular frameworks, and what is asked of each. The projects come from their generators or tutorials.

/// Shell commands run in the directory of the project. `$NAME` is its name, and `$PORT` is the port of the native server.
pub struct Starter {
    pub name: &'static str,
    pub title: &'static str,
    /// Runs in the parent directory, and creates the directory `$NAME`.
    pub generate: &'static str,
    /// Prints the version of the framework, after the build.
    pub version: &'static str,
    /// Runs after the build of Shoal, so both sides have the same bundles.
    pub native: &'static str,
    /// A path, and the further arguments of curl. The scripts and styles of every page are compared too.
    pub requests: &'static [&'static [&'static str]],
    /// Opened in Chromium.
    pub pages: &'static [&'static str],
}

/// Defines the shell functions that the commands use.
pub const FUNCTIONS: &str = r#"
npm_version() { node -p "require('./node_modules/$1/package.json').version"; }
python_version() { ../$NAME-venv/bin/python -c "import importlib.metadata as m; print(m.version('$1'))"; }
python_install() { python3.14 -m venv $NAME-venv && $NAME-venv/bin/pip install --quiet --disable-pip-version-check "$@"; }
python_source() { $NAME-venv/bin/pip download --quiet --no-deps --no-binary $1 --dest $NAME-source $1 && tar -xf $NAME-source/*.tar.gz -C $NAME-source; }
debian_version() { dpkg-query --show --showformat '${source:Upstream-Version}' $1; }
go_example() {
    mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -m 1 '/debian\(.list\)\?/$')
    archive=$(dpkg-query --show --showformat '${source:Package}/${source:Package}_${source:Upstream-Version}.orig.tar.gz' $1)
    /usr/lib/apt/apt-helper download-file ${mirror}pool/main/g/$archive $NAME.tar.gz && mkdir $NAME || return
    tar -xOf $NAME.tar.gz --wildcards --no-wildcards-match-slash '*/README.md' |
        awk '/^package main/ { on = 1 } on && /^```/ { exit } on' > $NAME/main.go
    printf 'module %s\n\ngo 1.24\n' $NAME > $NAME/go.mod
}
"#;

const JSON: &str = "--json";
const FORM: &str = "--data";
const PLAIN: &[&[&str]] = &[&["/"], &["/missing"], &["/", "--head"]];

pub const STARTERS: &[Starter] = &[
    Starter {
        name: "sveltekit",
        title: "SvelteKit",
        generate: "npx --yes sv create $NAME --template demo --types ts --add sveltekit-adapter=adapter:node --no-install",
        version: "npm_version @sveltejs/kit",
        native: "ORIGIN=http://$NAME.localhost:$PORT node build",
        requests: &[&["/"], &["/about"], &["/sverdle"], &["/sverdle?/update", FORM, "key=a"], &["/sverdle"], &["/missing"]],
        pages: &["/", "/sverdle"],
    },
    Starter {
        name: "nuxt",
        title: "Nuxt",
        generate: "npx --yes create-nuxt $NAME --template minimal --no-install --no-gitInit --no-modules --packageManager npm",
        version: "npm_version nuxt",
        native: "node .output/server/index.mjs",
        requests: &[&["/"], &["/favicon.ico"], &["/robots.txt"], &["/_nuxt/missing.js"]],
        pages: &["/"],
    },
    Starter {
        name: "astro",
        title: "Astro",
        generate: "npx --yes create-astro $NAME --template basics --add node --no-git --yes",
        version: "npm_version astro",
        native: "HOST=127.0.0.1 node dist/server/entry.mjs",
        requests: PLAIN,
        pages: &["/"],
    },
    Starter {
        name: "react-router",
        title: "React Router",
        generate: "npx --yes create-react-router $NAME --no-install --no-git-init --yes",
        version: "npm_version react-router",
        native: "node_modules/.bin/react-router-serve ./build/server/index.js",
        requests: &[&["/"], &["/missing"], &["/favicon.ico"], &["/", FORM, "a=1"]],
        pages: &["/"],
    },
    Starter {
        name: "express",
        title: "Express",
        generate: "npx --yes express-generator $NAME",
        version: "npm_version express",
        native: "node bin/www",
        requests: &[&["/"], &["/users"], &["/missing"], &["/users", JSON, "{"]],
        pages: &["/"],
    },
    Starter {
        name: "fastify",
        title: "Fastify",
        generate: "npx --yes fastify-cli generate $NAME",
        version: "npm_version fastify",
        native: "node_modules/.bin/fastify start -l info app.js",
        requests: &[&["/"], &["/example"], &["/missing"], &["/", JSON, "{"]],
        pages: &[],
    },
    Starter {
        name: "hono",
        title: "Hono",
        generate: "npx --yes create-hono $NAME --template nodejs --pm npm --install",
        version: "npm_version hono",
        native: "sed \"s/port: 3000/port: $PORT/\" dist/index.js > dist/native.js && exec node dist/native.js",
        requests: PLAIN,
        pages: &[],
    },
    Starter {
        name: "nestjs",
        title: "NestJS",
        generate: "npx --yes @nestjs/cli new $NAME --package-manager npm --skip-git --skip-install",
        version: "npm_version @nestjs/core",
        native: "node dist/main",
        requests: &[&["/"], &["/missing"], &["/", JSON, "{"]],
        pages: &[],
    },
    Starter {
        name: "django",
        title: "Django",
        generate: "python_install django && mkdir $NAME && $NAME-venv/bin/django-admin startproject mysite $NAME",
        version: "python_version django",
        native: "../$NAME-venv/bin/python manage.py migrate && exec ../$NAME-venv/bin/python manage.py runserver --noreload $PORT",
        requests: &[&["/"], &["/admin/"], &["/admin/login/"], &["/admin/login/", FORM, "a=1", "--output", "/dev/null"], &["/missing"]],
        pages: &["/admin/login/"],
    },
    Starter {
        name: "flask",
        title: "Flask's tutorial",
        generate: "python_install flask && python_source flask && cp -R $NAME-source/*/examples/tutorial $NAME && cd $NAME \
                   && ../$NAME-venv/bin/flask --app flaskr init-db",
        version: "python_version flask",
        native: "../$NAME-venv/bin/flask --app flaskr run --port $PORT",
        requests: &[
            &["/auth/register", FORM, "username=ada&password=engine"],
            &["/auth/login", FORM, "username=ada&password=wrong"],
            &["/auth/login", FORM, "username=ada&password=engine"],
            &["/create", FORM, "title=First&body=%3Cb%3E"],
            &["/"],
            &["/2/update"],
        ],
        pages: &["/"],
    },
    Starter {
        name: "fastapi",
        title: "FastAPI with SQLModel",
        generate: "python_install fastapi sqlmodel uvicorn && python_source fastapi && mkdir $NAME \
                   && cp $NAME-source/*/docs_src/sql_databases/tutorial002.py $NAME/main.py",
        version: "python_version fastapi",
        native: "../$NAME-venv/bin/uvicorn main:app --port $PORT",
        requests: &[
            &["/heroes/", JSON, r#"{"name": "Ada", "secret_name": "A"}"#],
            &["/heroes/", JSON, r#"{"age": "old"}"#],
            &["/heroes/1", "--request", "PATCH", JSON, r#"{"age": 36}"#],
            &["/heroes/"],
            &["/heroes/2"],
            &["/openapi.json"],
        ],
        pages: &[],
    },
    Starter {
        name: "gin",
        title: "Gin",
        generate: "go_example golang-github-gin-gonic-gin-dev",
        version: "debian_version golang-github-gin-gonic-gin-dev",
        native: "go build -o ../$NAME-native . && exec ../$NAME-native",
        requests: &[&["/ping"], &["/ping/"], &["/missing"]],
        pages: &[],
    },
    Starter {
        name: "echo",
        title: "Echo",
        // Without modules, Go needs a directory for the major version.
        generate: "go_example golang-github-labstack-echo-dev && mkdir -p gopath/src/github.com/labstack/echo \
                   && cp -R /usr/share/gocode/src/github.com/labstack/echo gopath/src/github.com/labstack/echo/v4",
        version: "debian_version golang-github-labstack-echo-dev",
        native: "sed -i \"s/:1323/:$PORT/\" main.go && go build -o ../$NAME-native . && exec ../$NAME-native",
        requests: &[&["/"], &["/missing"], &["/", FORM, "a=1"]],
        pages: &[],
    },
];
