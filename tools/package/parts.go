package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"debug/buildinfo"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	cyclonedx "github.com/CycloneDX/cyclonedx-go"
	"github.com/google/licensecheck"
)

// part is a module in a binary.
type part struct {
	path, version string
	texts         [][]byte // licences and notices
	ids           []string // SPDX names of the licences
}

type parts []part

var licenceFile = regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|copyright|patents)([-_.].*)?$`)

// readParts reads from the binary what it is made of, and the licences from the module cache, where the build has just put the modules.
func readParts(ctx context.Context, root, binary string) (parts, error) {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return nil, err
	}
	goroot, err := output(ctx, root, "go", "env", "GOROOT")
	if err != nil {
		return nil, err
	}
	args := []string{"list", "-mod=readonly", "-m", "-f", "{{.Path}} {{.Dir}}"}
	for _, m := range info.Deps {
		if m.Replace != nil {
			return nil, fmt.Errorf("module %s is replaced: say in parts.go where its licence is", m.Path)
		}
		args = append(args, m.Path)
	}
	text, err := output(ctx, root, "go", args...)
	if err != nil {
		return nil, err
	}
	dirs := map[string]string{}
	for line := range strings.Lines(text) {
		path, dir, _ := strings.Cut(strings.TrimSpace(line), " ")
		dirs[path] = dir
	}
	list := parts{{path: "stdlib", version: strings.TrimPrefix(info.GoVersion, "go")}}
	dirs["stdlib"] = goroot
	for _, m := range info.Deps {
		list = append(list, part{path: m.Path, version: m.Version})
	}
	for i := range list {
		if err := list[i].readLicences(dirs[list[i].path]); err != nil {
			return nil, fmt.Errorf("licence of %s: %w", list[i].path, err)
		}
	}
	return list, nil
}

func (p *part) readLicences(dir string) error {
	if dir == "" {
		return errors.New("the module is not in the module cache")
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() || !licenceFile.MatchString(e.Name()) {
			continue
		}
		text, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err != nil {
			return err
		}
		p.texts = append(p.texts, text)
		if strings.HasPrefix(strings.ToLower(e.Name()), "patents") { // a grant beside the licence, without a name in SPDX
			continue
		}
		for _, m := range licensecheck.Scan(text).Match {
			if !m.IsURL && !slices.Contains(p.ids, m.ID) {
				p.ids = append(p.ids, m.ID)
			}
		}
	}
	if len(p.texts) == 0 {
		return errors.New("no file looks like one")
	}
	return nil
}

// licences returns the texts that go with the binary. Modules that share a text stand together above it.
func (ps parts) licences(program string) []byte {
	var order []string
	names := map[string][]string{}
	for _, p := range ps {
		for _, t := range p.texts {
			text := string(bytes.TrimSpace(t))
			if names[text] == nil {
				order = append(order, text)
			}
			names[text] = append(names[text], p.path+" "+p.version)
		}
	}
	var b bytes.Buffer
	b.WriteString(program + " contains these modules, each under its own licence.\n")
	for _, text := range order {
		fmt.Fprintf(&b, "\n%s\n%s\n\n%s\n", strings.Repeat("=", 80), strings.Join(names[text], "\n"), text)
	}
	return b.Bytes()
}

// component is the program that an SBOM describes.
type component struct{ name, version, description string }

// writeSBOM lists the parts in CycloneDX's JSON.
func (ps parts) writeSBOM(w io.Writer, src source, binary string, of component) error {
	data, err := os.ReadFile(binary)
	if err != nil {
		return err
	}
	sum := sha256.Sum256(data)
	id := sum[:16]
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // a UUID of version 8: made from other data
	bom := cyclonedx.NewBOM()
	bom.SerialNumber = fmt.Sprintf("urn:uuid:%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
	sum = sha256.Sum256(data)
	bom.Metadata = &cyclonedx.Metadata{Timestamp: src.time.Format(time.RFC3339), Component: &cyclonedx.Component{
		BOMRef: of.name, Type: cyclonedx.ComponentTypeApplication, Name: of.name, Version: of.version, Description: of.description,
		Licenses:   &cyclonedx.Licenses{{License: &cyclonedx.License{ID: "Apache-2.0"}}},
		Hashes:     &[]cyclonedx.Hash{{Algorithm: cyclonedx.HashAlgoSHA256, Value: fmt.Sprintf("%x", sum)}},
		Properties: &[]cyclonedx.Property{{Name: "revision", Value: src.commit}, {Name: "platform", Value: src.os + "/" + src.arch}},
	}}
	var components []cyclonedx.Component
	for _, p := range ps {
		url := fmt.Sprintf("pkg:golang/%s@%s", p.path, p.version)
		c := cyclonedx.Component{BOMRef: url, Type: cyclonedx.ComponentTypeLibrary, Name: p.path, Version: p.version, PackageURL: url}
		var licences cyclonedx.Licenses
		for _, id := range p.ids {
			licences = append(licences, cyclonedx.LicenseChoice{License: &cyclonedx.License{ID: id}})
		}
		if licences != nil {
			c.Licenses = &licences
		}
		components = append(components, c)
	}
	bom.Components = &components
	return cyclonedx.NewBOMEncoder(w, cyclonedx.BOMFileFormatJSON).SetPretty(true).Encode(bom)
}
