// Command package makes Holdfast's packages: deb, rpm, tar.gz and an OCI image for each architecture, an archive for macOS and the
// Helm chart, with checksums, lists of their parts and a signature.
//
//	go run . build              packages of the present commit, into dist/ of the repository
//	go run . release VERSION    the same for a release: checks, tests, packages, the gate's report, signature and a local tag
//
// The same commit and the same Go version give the same bits, wherever and whenever they are built: times come from the commit, and nothing
// else of the host gets in. Files that people edit are in files/; the script install lays them out.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	usage := fmt.Errorf("usage: package build|release [flags] [VERSION]")
	if len(args) == 0 {
		return usage
	}
	fl := flag.NewFlagSet(args[0], flag.ContinueOnError)
	root := fl.String("root", "../..", "the repository")
	dist := fl.String("dist", "dist", "directory for the packages, below the repository unless it is absolute")
	arches := fl.String("arch", "amd64,arm64,"+macOS, "architectures for Linux, or "+macOS+", comma-separated")
	key := fl.String("key", "", "private key in PEM that signs SHA256SUMS")
	skip := fl.Bool("skip-tests", false, "release: do not run the tests, and attach no report of make verify")
	if err := fl.Parse(args[1:]); err != nil {
		return err
	}
	dir, err := filepath.Abs(*root)
	if err != nil {
		return err
	}
	if !filepath.IsAbs(*dist) {
		*dist = filepath.Join(dir, *dist)
	}
	o := options{root: dir, dist: *dist, arches: strings.Split(*arches, ","), out: os.Stdout}
	if *key != "" {
		if o.signer, err = readKey(*key); err != nil { // before the long part
			return err
		}
	}
	switch {
	case args[0] == "build" && fl.NArg() == 0:
		return build(ctx, o)
	case args[0] == "release" && fl.NArg() == 1:
		return release(ctx, o, fl.Arg(0), *skip)
	}
	return usage
}
