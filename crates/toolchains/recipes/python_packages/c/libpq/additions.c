/* The differences between libpq in a sandbox and libpq in a process. */

#include "postgres_fe.h"

#include "libpq-int.h"

/* A sandbox that reaches a limit is stopped without a chance to cancel its query, and by default the server notices a closed
 * connection only when the query has ended. A server without the setting has no such row, and an error is ignored. */
static const char ENABLE_CHECK[] = "SELECT pg_catalog.set_config(name, '1000', false) FROM pg_catalog.pg_settings"
                                   " WHERE name = 'client_connection_check_interval' AND source = 'default'";

/* The recipe gives the original `PQconnectPoll` this name. */
PostgresPollingStatusType establish_connection(PGconn *conn);

static bool wants_check(PGconn *conn) {
    const char *choice = getenv("SHOAL_POSTGRES_CONNECTION_CHECK");
    return PQserverVersion(conn) >= 140000 && !(conn->replication && conn->replication[0]) && !(choice && strcmp(choice, "off") == 0);
}

static bool is_enabling_check(PGconn *conn) {
    return conn->cmd_queue_head && conn->cmd_queue_head->query && strcmp(conn->cmd_queue_head->query, ENABLE_CHECK) == 0;
}

/* The statement is the last step of establishing a connection, so it does not block, and `connect_timeout` covers it. */
PostgresPollingStatusType PQconnectPoll(PGconn *conn) {
    if (PQstatus(conn) != CONNECTION_OK) {
        PostgresPollingStatusType status = establish_connection(conn);
        if (status != PGRES_POLLING_OK || !wants_check(conn)) {
            return status;
        }
        return PQsendQuery(conn, ENABLE_CHECK) ? PGRES_POLLING_READING : PGRES_POLLING_FAILED;
    }
    if (!is_enabling_check(conn)) {
        return PGRES_POLLING_OK;
    }
    while (PQconsumeInput(conn)) {
        if (PQisBusy(conn)) {
            return PGRES_POLLING_READING;
        }
        PGresult *result = PQgetResult(conn);
        if (!result) {
            pqClearConnErrorState(conn);
            return PGRES_POLLING_OK;
        }
        PQclear(result);
    }
    return PGRES_POLLING_FAILED;
}

/* `sslrootcert=system` trusts the same CAs as the module `ssl`. */
const char *__wrap_X509_get_default_cert_file(void) {
    return "/python/cacert.pem";
}
