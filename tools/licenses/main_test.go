package main

import (
	"strings"
	"testing"
)

func TestModuleWithoutLicenseIsRejected(t *testing.T) {
	t.Parallel()
	if files, err := readFiles(t.TempDir()); err == nil {
		t.Errorf("got %v, want an error", files)
	}
}

func TestSharedLicenseIsPrintedOnce(t *testing.T) {
	t.Parallel()
	files, err := readFiles("../..")
	if err != nil {
		t.Fatal(err)
	}
	got := text("x", []module{{"x", "v1", files}, {"y", "v2", files}})
	if strings.Count(got, "END OF TERMS") != 1 || !strings.Contains(got, "x v1\ny v2\n") {
		t.Errorf("want one license below both modules, got:\n%.300s", got)
	}
}
