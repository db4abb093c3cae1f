package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"time"
)

// results is the JSON file beside the page: everything that was measured, round by round.
type results struct {
	AtRest     []rest      `json:"atRest"`
	Conditions [][2]string `json:"conditions"`
	Date       time.Time   `json:"date"`
	Generator  string      `json:"generator"`
	Keys       int         `json:"keys"`
	PageLimit  int         `json:"pageLimit"`
	Rounds     int         `json:"rounds"`
	Samples    []sample    `json:"samples"`
	Seconds    float64     `json:"seconds"`
	ValueSize  int         `json:"valueSize"`
	Watchers   int         `json:"watchers"`
}

// load takes the figures of an earlier run in the place of a measurement.
func (b *bench) load(name string) error {
	data, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	var r results
	if err := json.Unmarshal(data, &r); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	b.generator, b.rounds, b.length = r.Generator, r.Rounds, time.Duration(r.Seconds*float64(time.Second))
	b.keys, b.valueSize, b.watchers, b.limits = r.Keys, r.ValueSize, r.Watchers, r.PageLimit
	b.samples, b.rest, b.where = r.Samples, r.AtRest, r.Conditions
	return nil
}

func (b *bench) save(name string) error {
	data, err := json.MarshalIndent(results{
		AtRest: b.rest, Conditions: b.where, Date: time.Now().UTC().Truncate(time.Second), Generator: b.generator, Keys: b.keys, PageLimit: b.limits,
		Rounds: b.rounds, Samples: b.samples, Seconds: b.length.Seconds(), ValueSize: b.valueSize, Watchers: b.watchers,
	}, "", " ")
	if err != nil {
		return err
	}
	return os.WriteFile(name, append(data, '\n'), 0o644)
}

// table returns the conditions as a table.
func (b *bench) table() string {
	var w strings.Builder
	fmt.Fprint(&w, "| Condition | Value |\n|---|---|\n")
	for _, r := range b.where {
		fmt.Fprintf(&w, "| %s | %s |\n", r[0], r[1])
	}
	return w.String() + "\n"
}

// The section of the page that is generated.
const (
	beginMark = "<!-- bench: generated from here -->"
	endMark   = "<!-- bench: generated to here -->"
)

// figuresFile holds the raw measurements that the page shows. The path is relative to test/bench.
const figuresFile = "benchmarks.json"

// publish writes the section of the page, and the raw measurements to figuresFile.
func (b *bench) publish() error {
	old, err := os.ReadFile(b.write)
	if err != nil {
		return err
	}
	page, err := b.page(old)
	if err != nil {
		return fmt.Errorf("%s: %w", b.write, err)
	}
	if err := os.WriteFile(b.write, page, 0o644); err != nil || b.from != "" {
		return err
	}
	return b.save(figuresFile)
}

// page returns the page with its generated section made anew.
func (b *bench) page(old []byte) ([]byte, error) {
	head, rest, ok := bytes.Cut(old, []byte(beginMark))
	_, tail, ok2 := bytes.Cut(rest, []byte(endMark))
	if !ok || !ok2 {
		return nil, fmt.Errorf("no %q and %q", beginMark, endMark)
	}
	return fmt.Appendf(nil, "%s%s\n\n%s%s\n%s%s", head, beginMark, b.table(), b.summary(), endMark, tail), nil
}
