package x509

import "os"

// loadSystemRoots lets Mozilla's authorities stand for /etc/ssl/certs, which counts unless both variables are set.
// The build adds the file with shoalAuthorities.
func loadSystemRoots() (*CertPool, error) {
	roots, err := native_loadSystemRoots()
	if err == nil && (os.Getenv(certFileEnv) == "" || os.Getenv(certDirEnv) == "") {
		roots.AppendCertsFromPEM([]byte(shoalAuthorities))
	}
	return roots, err
}
