package blobstore

import (
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
)

// destinations maps what a user types to a part of the suggestion; empty if it is accepted.
var destinations = map[string]string{
	"nightly.backup": "", "-": "", "./s3:/b": "", "/mnt/host:path": "", "a/b:c": "", "s3": "", "s3-copy/": "", "~old": "",
	"etcd-2026-12-26T04:00:00+01:00.backup": "", "s3://b": "", "s3://b/team@x?endpoint=https://h": "",

	"":                                "empty",
	"s3:/b/p":                         "mean s3://b/p?",
	"s3:b/p":                          "use ./s3:b/p",
	"S3://b/P":                        "mean s3://b/P?",
	"s3:///b":                         "mean s3://b?",
	"s3//b":                           "mean s3://b?",
	`s3:\\b`:                          "mean s3://b?",
	" s3://b":                         "mean s3://b?",
	"s3a://b":                         "mean s3://b?",
	"s3://":                           "does not have the form s3://BUCKET/PREFIX",
	"arn:aws:s3:::b/p":                "mean s3://b/p?",
	"gs://b/p":                        "'s3://b/p?endpoint=https://storage.googleapis.com'",
	"https://b.s3.amazonaws.com/p":    "mean s3://b/p?",
	"b.c.s3.eu-west-1.amazonaws.com":  "'s3://b.c?region=eu-west-1'",
	"https://s3-eu.amazonaws.com/b/p": "'s3://b/p?region=eu'",
	"http://minio:9000/b/p":           "'s3://b/p?endpoint=http://minio:9000'",
	"file:///mnt/b":                   "mean /mnt/b?",
	"user@host:path":                  "another host",
	"nas1:/export":                    "another host",
	"sftp://host/path":                "another host",
	"s3://id:hunter2@b/p":             "without a user or a password",
	"s3://id:hunter2/x@b/p":           "without a user or a password",
	"~/backups":                       "did not expand",
}

func TestCheckDestination(t *testing.T) {
	t.Parallel()
	for text, want := range destinations {
		hint := ""
		if err := CheckDestination(text); err != nil {
			hint = fault.From(err).Hint
		}
		if (hint == "") != (want == "") || !strings.Contains(hint, want) || strings.Contains(hint, "hunter2") {
			t.Errorf("%q: %q, want %q", text, hint, want)
		}
	}
}
