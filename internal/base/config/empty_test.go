package config

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// likeAbsent lists the keys whose empty value is refused, or has the same effect as a missing key.
var likeAbsent = strings.Fields(`
	name data-dir datacenter domain join join-file
	listen.client listen.http listen.metrics listen.peer listen.consul listen.dns listen.gossip
	listen.cfssl listen.pki listen.probe listen.admin-socket listen.admin-group
	advertise.host advertise.names advertise.client advertise.peer
	cluster.members cluster.secret-file cluster.start-empty cluster.backup.to cluster.backup.public-key
	cluster.restore.history cluster.restore.at cluster.restore.replaces cluster.restore.code-file
	cluster.force.survivor cluster.force.generation
	seal.kek seal.encryption-provider-config audit.to compaction.mode tls.max-version tls.cipher-suites
	web.metrics-level tracing.endpoint tracing.ca-file tracing.instance-id`)

// emptyMeans states, for each other key, why its empty value opens no access.
var emptyMeans = map[string]string{
	"listen.public":               "no listener",
	"audit.prefixes":              "an empty prefix audits all keys",
	"auth.admin-key":              "auto, which is the default",
	"auth.token":                  "simple, which is the default",
	"tls.min-version":             "TLS1.3, which is the default",
	"seal.encryption-etcd-prefix": "/registry, which is the default",
	"log.outputs":                 "standard error; a member with an empty path does not start",
	"log.level":                   "affects only the log",
	"log.format":                  "affects only the log",
	"tracing.service-name":        "affects only the label of traces",
	"compaction.retention":        "affects only how much history is kept",
}

// textKeys returns the paths of the keys below t that hold text or a list, with their kinds.
func textKeys(t reflect.Type, path string, keys map[string]reflect.Kind) map[string]reflect.Kind {
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("yaml"), ",")
		if name == "-" || !field.IsExported() {
			continue
		}
		switch kind := field.Type.Kind(); kind {
		case reflect.Struct:
			textKeys(field.Type, path+name+".", keys)
		case reflect.String, reflect.Slice, reflect.Map:
			keys[path+name] = kind
		}
	}
	return keys
}

// effective returns the validated configuration of a file.
func effective(t *testing.T, text string) (string, error) {
	c := Server()
	if err := c.Read([]byte(text)); err != nil {
		return "", err
	}
	if _, err := c.Validate(); err != nil {
		return "", err
	}
	out, err := yaml.Marshal(c)
	testkit.Check(t, err)
	return string(out), nil
}

func TestEveryKeyHandlesAnEmptyValue(t *testing.T) {
	t.Parallel()
	absent, err := effective(t, "{}")
	testkit.Check(t, err)

	for key, kind := range textKeys(reflect.TypeFor[Config](), "", map[string]reflect.Kind{}) {
		if emptyMeans[key] != "" {
			continue
		}
		if !slices.Contains(likeAbsent, key) {
			t.Errorf("%s is not classified; add it to likeAbsent or emptyMeans", key)
		}

		values := []string{"null", `""`}
		switch kind {
		case reflect.Slice:
			values = append(values, "[]", `[""]`)
		case reflect.Map:
			values = append(values, "{}", `{web: ""}`, "{web: null}")
		}
		for _, value := range values {
			text := "{" + strings.ReplaceAll(key, ".", ": {") + ": " + value + strings.Repeat("}", strings.Count(key, ".")+1)
			if got, err := effective(t, text); err == nil && got != absent {
				t.Errorf("%s is accepted, and differs from a missing key", text)
			}
		}
	}
}
