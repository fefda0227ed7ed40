/** The names of SQLite's result codes, by which programs recognize errors. */

/** From code 1 on. */
export const PRIMARY =
  `ERROR INTERNAL PERM ABORT BUSY LOCKED NOMEM READONLY INTERRUPT IOERR CORRUPT NOTFOUND FULL CANTOPEN PROTOCOL EMPTY SCHEMA
  TOOBIG CONSTRAINT MISMATCH MISUSE NOLFS AUTH FORMAT RANGE NOTADB`.split(/\s+/);

/** For each primary code, its extended codes from 1 on. */
const EXTENDED: Record<string, string> = {
  BUSY: "RECOVERY SNAPSHOT TIMEOUT",
  CANTOPEN: "NOTEMPDIR ISDIR FULLPATH",
  CONSTRAINT: "CHECK COMMITHOOK FOREIGNKEY FUNCTION NOTNULL PRIMARYKEY TRIGGER UNIQUE VTAB ROWID PINNED DATATYPE",
  CORRUPT: "VTAB SEQUENCE INDEX",
  IOERR: "READ SHORT_READ WRITE FSYNC DIR_FSYNC TRUNCATE FSTAT UNLOCK RDLOCK DELETE",
  READONLY: "RECOVERY CANTLOCK ROLLBACK DBMOVED CANTINIT DIRECTORY",
};

export function codeName(code: number): string {
  const primary = PRIMARY[(code & 0xff) - 1] ?? "ERROR";
  const detail = EXTENDED[primary]?.split(" ")[(code >> 8) - 1];
  return detail ? `SQLITE_${primary}_${detail}` : `SQLITE_${primary}`;
}
