package main

import (
	"regexp"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/sample"
)

func TestSampleSelectsTestsByExactName(t *testing.T) {
	t.Setenv(sample.FullVariable, "")
	for want, o := range map[string]options{
		"TestKVPut":       {suite: "common", short: true},
		"TestAuthTxn":     {suite: "common"},
		"TestAuthCluster": {suite: "e2e"},
	} {
		if err := o.selectSample("../samples"); err != nil {
			t.Fatal(err)
		}

		pattern := regexp.MustCompile(o.pattern)
		if !pattern.MatchString(want) || pattern.MatchString(want+"Twice") {
			t.Errorf("want %s to match %s, but no longer name", pattern, want)
		}
	}
}

func TestFullSizeRunsEveryTestAndClusterShape(t *testing.T) {
	t.Setenv(sample.FullVariable, "1")
	o := options{suite: "common"}

	if err := o.selectSample("../samples"); err != nil || o.pattern != "" || o.minimal {
		t.Errorf("got %+v and the error %v, want no restriction", o, err)
	}
}

func TestEveryTestOfTheSampleMustPass(t *testing.T) {
	o := options{sampled: []string{"TestA", "TestRenamed", "TestSkipped"}}

	err := o.checkSample(map[string]string{"TestA": "pass", "TestSkipped": "skip"})

	if err == nil || !strings.HasSuffix(err.Error(), ": TestRenamed, TestSkipped") {
		t.Errorf("got %v, want an error that names TestRenamed and TestSkipped", err)
	}
}
