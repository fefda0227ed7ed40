package syscall

import (
	"internal/stringslite"
	"unsafe"
)

var shoalHasWarnedOfFile bool

// A name with one of these words belongs to a file that the program can do without.
var shoalDispensable = []string{"tmp", "temp", "cache", "scratch", "pid", "lock", "sock", "log"}

// A database needs one of these words: `log.db` holds data.
var shoalDisposable = []string{"tmp", "temp", "cache", "scratch"}

// ShoalWarnOfKeptFile logs, once per sandbox, a file that stays in /tmp after all requests. Its program may take it for stored.
func ShoalWarnOfKeptFile() {
	if shoalHasWarnedOfFile {
		return
	}
	if path := shoalFiles[shoalTemporary].node.keptFile("/tmp"); path != "" {
		shoalHasWarnedOfFile = true
		print("warning: E0115: \"" + shoalPrintable(path) + "\" is lost when this sandbox ends, and no other sandbox sees it; keep data in a Volume\n")
	}
}

// ShoalAdmitDatabase returns an error unless SQLite may write the file with this absolute path.
func ShoalAdmitDatabase(path string) error {
	const scratch = "/tmp/scratch"
	rest, isTemporary := stringslite.CutPrefix(path, "/tmp/")
	for name := ""; isTemporary && rest != ""; {
		// SQLite gives this prefix to the files of a sort.
		if name, rest, _ = stringslite.Cut(rest, "/"); shoalHasWord(name, shoalDisposable) || stringslite.HasPrefix(name, "etilqs_") {
			return nil
		}
	}
	if !isTemporary {
		// SQLite then opens the file for reading, so this is not logged.
		if fd, _, _ := preparePath(path); !shoalIsMounted(fd) && shoalIsHosts(fd) && shoalExists(path) {
			return EROFS
		}
		return nil
	}
	ShoalRefuse("keep the database "+path, "E0115: /tmp ends with the sandbox; move it to a Volume, or to "+scratch+" if it is disposable")
	return EROFS
}

// shoalExists does not note a missing path for the hint.
func shoalExists(path string) bool {
	fd, name, length := preparePath(path)
	return native_path_filestat_get(fd, 0, name, length, unsafe.Pointer(new(Stat_t))) == 0
}

// keptFile returns the path of any file at or below the node that the program may need.
func (n *shoalNode) keptFile(path string) string {
	if n.children == nil {
		return path
	}
	for name, child := range n.children {
		if shoalHasWord(name, shoalDispensable) {
			continue
		}
		if found := child.keptFile(path + "/" + name); found != "" {
			return found
		}
	}
	return ""
}

// shoalHasWord says whether the name of a file has one of the words, or is that of a temporary file.
func shoalHasWord(name string, words []string) bool {
	var word []byte
	for _, letter := range []byte(name + ".") {
		if lower := letter | 0x20; 'a' <= lower && lower <= 'z' {
			word = append(word, lower)
			continue
		}
		for _, start := range words {
			switch rest, found := stringslite.CutPrefix(string(word), start); rest {
			case "", "s", "dir", "file", "et", "orary":
				if found {
					return true
				}
			}
		}
		word = word[:0]
	}
	return stringslite.HasPrefix(name, "tmp")
}
