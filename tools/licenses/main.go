// Licenses prints the licenses of the modules in a Go binary. It reads them from the module cache, and
// imports only the standard library, so that every `make build` can run it.
package main

import (
	"cmp"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
)

// module is a module in a binary.
type module struct {
	Path, Version string
	Files         []file // licenses and notices
}

type file struct{ Name, Text string }

func main() {
	dir := flag.String("module", ".", "the directory of the binary's main module")
	program := flag.String("program", "Holdfast's binary", "the subject of the first sentence")
	asJSON := flag.Bool("json", false, "print the text and the modules as JSON")
	flag.Parse()
	modules, err := readModules(*dir, flag.Arg(0))
	if err == nil && *asJSON {
		err = json.NewEncoder(os.Stdout).Encode(map[string]any{"Text": text(*program, modules), "Modules": modules})
	} else if err == nil {
		_, err = fmt.Print(text(*program, modules))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cannot collect the third-party licenses:", err)
		os.Exit(1)
	}
}

func readModules(dir, binary string) ([]module, error) {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	// The standard library has the same license as x/sys. Some distributions omit it from GOROOT.
	modules := []module{{Path: "stdlib", Version: strings.TrimPrefix(info.GoVersion, "go")}}
	paths := []string{"golang.org/x/sys"}
	for _, m := range info.Deps {
		used := cmp.Or(m.Replace, m)
		modules, paths = append(modules, module{Path: used.Path, Version: used.Version}), append(paths, m.Path)
	}
	list := exec.Command("go", append([]string{"list", "-mod=readonly", "-m", "-f", "{{.Path}} {{.Dir}}"}, paths...)...)
	list.Dir, list.Stderr = dir, os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	dirs := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		dirs[path] = dir
	}
	for i, path := range paths {
		if modules[i].Files, err = readFiles(dirs[path]); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return modules, nil
}

var licenseName = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|copyright|patents)([-_.].*)?$`)

func readFiles(dir string) (files []file, err error) {
	if dir == "" {
		return nil, errors.New("the module is not in the module cache; run `go mod download`")
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.IsDir() || !licenseName.MatchString(e.Name()) {
			continue
		}
		data, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return nil, err
		}
		files = append(files, file{e.Name(), strings.TrimSpace(string(data))})
	}
	if len(files) == 0 {
		return nil, errors.New("the module has no license file")
	}
	return files, nil
}

// text returns each license once, below the modules that it covers.
func text(program string, modules []module) string {
	var order []string
	names := map[string][]string{}
	for _, m := range modules {
		for _, f := range m.Files {
			if names[f.Text] == nil {
				order = append(order, f.Text)
			}
			names[f.Text] = append(names[f.Text], m.Path+" "+m.Version)
		}
	}
	var b strings.Builder
	b.WriteString(program + " contains these modules, each under its own license.\n")
	for _, license := range order {
		fmt.Fprintf(&b, "\n%s\n%s\n\n%s\n", strings.Repeat("=", 80), strings.Join(names[license], "\n"), license)
	}
	return b.String()
}
