package config

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestListedMembersAreNormalized(t *testing.T) {
	t.Parallel()
	got, err := Cluster{Members: []string{"d=[::1]:03378", "c=10.0.0.3:1", " b=2001:DB8::0:2 ", "A.Example.com."}}.Entries()
	want := []ListedMember{{"a.example.com", "a.example.com", "2378"}, {"b", "2001:db8::2", "2378"}, {"c", "10.0.0.3", "1"}, {"d", "::1", "3378"}}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, list := range []string{"", "=a", "a=", "a b", "a,b", "a:0", "a:65536", "https://a", "0.0.0.0", "10.0.0.256", "010.0.0.1", "a|A", "a=h|b=h:2378", "a=h|a=i", strings.Repeat("a", 65) + "=h"} {
		if got, err := (Cluster{Members: strings.Split(list, "|")}).Entries(); err == nil {
			t.Errorf("%q is accepted as %v", list, got)
		}
	}
}

func TestIncompleteClusterSectionIsRejected(t *testing.T) {
	t.Parallel()
	const listed, backedUp = "members: [a], secret-file: s, ", "backup: {to: /b, public-key: k}, "
	for section, want := range map[string]string{
		"secret-file: s":                            "cluster.members is empty",
		"members: [a]":                              "requires cluster.secret-file",
		listed + "backup: {to: /b}":                 "requires cluster.backup.public-key",
		listed + "start-empty: h":                   "require cluster.backup.to",
		listed + "force: {survivor: a}":             "both survivor and generation",
		listed + "}\nlisten: {public: []":           "requires listen.public",
		listed + backedUp + "restore: {history: h}": "requires cluster.restore.code-file",
		listed + backedUp + "restore: {history: h, code-file: c}, start-empty: h": "the same history",
	} {
		c := Server()
		testkit.Check(t, c.Read([]byte("cluster: {"+section+"}")))
		if _, err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", section, err, want)
		}
	}
}

func TestClusterSectionIsReadAgain(t *testing.T) {
	t.Parallel()
	dir, c := t.TempDir(), Server()
	if text, err := c.YAML(); err != nil || strings.Contains(string(text), "\ncluster:") {
		t.Errorf("earlier releases cannot read the default configuration: %v\n%s", err, text)
	}
	file := filepath.Join(dir, "holdfast.yaml")
	testkit.Check(t, os.WriteFile(file, []byte("cluster: {members: [a], secret-file: s}"), 0o600))
	testkit.Check(t, c.ReadFile(file))
	testkit.Check(t, os.WriteFile(file, []byte("cluster: {members: [a, b], secret-file: t}"), 0o600))
	if now, err := c.ReadCluster(); err != nil || len(now.Members) != 2 || now.SecretFile != filepath.Join(dir, "t") || len(c.Cluster.Members) != 1 {
		t.Errorf("got %+v, %v; want the new section, and %+v unchanged", now, err, c.Cluster)
	}
}
