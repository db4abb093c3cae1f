package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	cyclonedx "github.com/CycloneDX/cyclonedx-go"
	"github.com/google/licensecheck"
)

// parts is the output of tools/licenses for a binary.
type parts struct {
	Text    string
	Modules []part
}

// part is a module in a binary.
type part struct {
	Path, Version string
	Files         []struct{ Name, Text string }
}

// readParts lists the modules of a binary with their licenses. module is relative to root.
func readParts(ctx context.Context, root, module, binary string, flags ...string) (ps parts, err error) {
	args := slices.Concat([]string{"run", "./licenses", "-json", "-module", filepath.Join("..", module)}, flags, []string{binary})
	text, err := output(ctx, filepath.Join(root, "tools"), "go", args...)
	if err == nil {
		err = json.Unmarshal([]byte(text), &ps)
	}
	return ps, err
}

// ids returns the SPDX names of the module's licenses.
func (p part) ids() (ids []string) {
	for _, f := range p.Files {
		if strings.HasPrefix(strings.ToLower(f.Name), "patents") { // a patent grant has no name in SPDX
			continue
		}
		for _, m := range licensecheck.Scan([]byte(f.Text)).Match {
			if !m.IsURL && !slices.Contains(ids, m.ID) {
				ids = append(ids, m.ID)
			}
		}
	}
	return ids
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
	for _, p := range ps.Modules {
		url := fmt.Sprintf("pkg:golang/%s@%s", p.Path, p.Version)
		c := cyclonedx.Component{BOMRef: url, Type: cyclonedx.ComponentTypeLibrary, Name: p.Path, Version: p.Version, PackageURL: url}
		var licences cyclonedx.Licenses
		for _, id := range p.ids() {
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
