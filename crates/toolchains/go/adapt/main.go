// Adapt makes the packages of a program compile for wasip1 if they compile for Linux: adapt OVERLAY TARGET
//
// It runs in the directory and the environment of a build that has failed. It adds its changes to the overlay, and
// prints a line for each package that it has changed. Errors that it cannot repair are left to the compiler.
package main

import (
	"fmt"
	"go/types"
	"os"
	"path/filepath"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: adapt OVERLAY TARGET")
		os.Exit(2)
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(overlayFile, target string) error {
	overlay, err := readOverlay(overlayFile)
	if err != nil {
		return err
	}
	// With the flags of the build, so that both use the same entries of Go's cache.
	wasi, err := newCatalog(target, nil, "-export", "-buildmode=c-shared", "-trimpath", "-overlay", overlayFile)
	if err != nil {
		return err
	}
	for _, listed := range wasi.packages {
		if listed.Standard && listed.Error != nil && len(listed.GoFiles) > 0 {
			return fmt.Errorf("the standard library does not compile: %s", listed.Error.Err)
		}
	}
	linux, err := newLinux(target)
	if err != nil {
		return err
	}
	adapter, err := newAdapter(wasi, linux)
	if err != nil {
		return err
	}
	program, err := adapter.adaptProgram()
	if err != nil {
		return err
	}
	for _, change := range adapter.changesFor(program, map[*types.Package]bool{}) {
		if err := overlay.add(change, filepath.Dir(overlayFile)); err != nil {
			return err
		}
		if change.summary != "" {
			fmt.Printf("adapted %s: %s\n", change.listed.displayName(), change.summary)
		}
	}
	if adapter.portFailure != nil {
		const remedy = "run `go get modernc.org/sqlite@v1.55.0`, or use another database"
		fmt.Printf("warning: opening an SQLite database will fail, because Shoal does not support this version of %v; %s\n", adapter.portFailure, remedy)
	}
	return overlay.write(overlayFile)
}
