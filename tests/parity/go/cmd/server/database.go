package main

import (
	"context"
	"crypto/x509"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	_ "github.com/jackc/pgx/v4/stdlib"
)

var database = open(os.Getenv("DATABASE"))

// The system's authorities verify the server, so SSL_CERT_FILE must count.
func open(address string) *sql.DB {
	pool, _ := sql.Open("pgx", "postgres://shoal:secret@"+address+"/postgres?sslmode=verify-full")
	pool.SetMaxOpenConns(3)
	pool.SetMaxIdleConns(3)
	return pool
}

func init() {
	probes["transaction"] = transaction
	probes["query"] = func(ctx context.Context) (any, error) {
		var isEncrypted bool
		err := database.QueryRowContext(ctx, "SELECT ssl FROM pg_stat_ssl, pg_sleep(0.01) WHERE pid = pg_backend_pid()").Scan(&isEncrypted)
		return isEncrypted, err
	}
	probes["wrong-name"] = func(ctx context.Context) (any, error) {
		pool := open(strings.Replace(os.Getenv("DATABASE"), "localhost", "127.0.0.1", 1))
		defer pool.Close()
		return errors.As(pool.PingContext(ctx), new(x509.HostnameError)), nil
	}
}

func transaction(ctx context.Context) (any, error) {
	work, err := database.BeginTx(ctx, nil)
	if err != nil {
		return nil, err
	}
	defer work.Rollback()
	_, created := work.Exec("CREATE TEMPORARY TABLE notes (body text, written timestamptz) ON COMMIT DROP")
	_, inserted := work.Exec("INSERT INTO notes VALUES ($1, $2)", strings.Repeat("ü", 200_000), time.Unix(1e9, 0))
	var body string
	var written time.Time
	selected := work.QueryRow("SELECT * FROM notes").Scan(&body, &written)
	return fmt.Sprint(len(body), written), errors.Join(created, inserted, selected, work.Commit())
}
