package main

import (
	"bytes"
	"os"
	"strings"
	"testing"
)

const (
	pageFile = "../../docs/reference/benchmarks.md"
)

// TestPage keeps the page equal to what is made of the figures beside it.
func TestPage(t *testing.T) {
	b := &bench{options: options{servers: strings.Join(serverNames, ","), loads: allLoads}}
	if err := b.load(figuresFile); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile(pageFile)
	if err != nil {
		t.Fatal(err)
	}
	want, err := b.page(page)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(page, want) {
		t.Error("docs/reference/benchmarks.md does not show the figures of test/bench/benchmarks.json; run in test/bench: go run . -from benchmarks.json -write ../../docs/reference/benchmarks.md")
	}
	all := b.tables()
	for _, s := range b.samples {
		if !strings.Contains(all, "### "+s.Load+", "+size(s.Members)) {
			t.Fatalf("no table has %v with %s", s.point, size(s.Members))
		}
	}
}
