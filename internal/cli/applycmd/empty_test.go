package applycmd

import (
	"encoding"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// scalarKeys lists the keys with a single value. All of them refuse an empty value. In a path, x is
// the name of an entry, and 0 is an item of a list.
var scalarKeys = strings.Fields(`
	cas.x.mode cas.x.subject cas.x.key cas.x.crl-ttl cas.x.ttl cas.x.absent
	cas.x.policy.subject.x cas.x.policy.wildcards cas.x.policy.min-rsa-bits cas.x.policy.min-hash
	cas.x.policy.life cas.x.policy.max-life cas.x.policy.renew-grace
	cas.x.policy.own-profiles.x.life cas.x.policy.own-profiles.x.max-life
	cas.x.acme.enabled cas.x.acme.external cas.x.acme.resolver cas.x.est.enabled cas.x.est.profile
	subjects.x.any-service subjects.x.discover subjects.x.consul-sessions subjects.x.adopt subjects.x.absent
	subjects.x.etcd-ro-all subjects.x.etcd-rw-all subjects.x.consul-kv-ro-all subjects.x.consul-kv-rw-all
	subjects.x.rules.0.space subjects.x.rules.0.name subjects.x.rules.0.prefix subjects.x.rules.0.all
	subjects.x.rules.0.access
	grants.x.ca grants.x.to grants.x.ttl grants.x.expires grants.x.client grants.x.subject grants.x.max-ttl
	grants.x.all-hosts grants.x.uses grants.x.absent grants.x.oidc.issuer grants.x.oidc.audience grants.x.oidc.claims.x
	grants.x.oidc.ca grants.x.oidc.ca-file grants.x.oidc.jwks grants.x.oidc.jwks-file
	quotas.etcd.x.size quotas.etcd.x.absent quotas.consul-kv.x.size quotas.consul-kv.x.absent
	backup.to backup.every backup.log-every backup.keep backup.shorten-from backup.absent`)

const listIsRefused = "refused"

// emptyListMeans states for each list why [] opens no access. All lists refuse an empty item.
var emptyListMeans = map[string]string{
	"cas.x.permit":        listIsRefused,
	"cas.x.acme.networks": listIsRefused,
	"grants.x.hosts":      listIsRefused,
	"grants.x.profiles":   listIsRefused,

	"cas.x.exclude":       "the default",
	"cas.x.crl-urls":      "the default",
	"cas.x.issuer-urls":   "the default",
	"cas.x.ocsp-urls":     "the default",
	"cas.x.acme.profiles": "the default",
	"grants.x.names":      "the default",

	"cas.x.policy.sans":                           "nothing is allowed",
	"cas.x.policy.keys":                           "nothing is allowed",
	"cas.x.policy.profiles":                       "nothing is allowed",
	"cas.x.policy.own-profiles.x.key-usages":      "the default",
	"cas.x.policy.own-profiles.x.extended-usages": "the policy is invalid",

	"subjects.x.roles":        "no permission",
	"subjects.x.etcd-ro":      "no permission",
	"subjects.x.etcd-rw":      "no permission",
	"subjects.x.consul-kv-ro": "no permission",
	"subjects.x.consul-kv-rw": "no permission",
	"subjects.x.services":     "no permission",
	"subjects.x.rules":        "no permission",
}

// walkKeys calls visit for each list and each single value below t.
func walkKeys(t reflect.Type, path []string, visit func(path []string, isList bool)) {
	below := func(key string) []string { return append(slices.Clip(path), key) }
	_, isText := reflect.New(t).Interface().(encoding.TextUnmarshaler)
	switch {
	case isText:
		visit(path, false)
	case t.Kind() == reflect.Pointer:
		walkKeys(t.Elem(), path, visit)
	case t.Kind() == reflect.Map:
		walkKeys(t.Elem(), below("x"), visit)
	case t.Kind() == reflect.Slice:
		visit(path, true)
		walkKeys(t.Elem(), below("0"), visit)
	case t.Kind() == reflect.Struct:
		for field := range t.Fields() {
			if name, options, _ := strings.Cut(field.Tag.Get("yaml"), ","); options == "inline" {
				walkKeys(field.Type, path, visit)
			} else if field.IsExported() {
				walkKeys(field.Type, below(name), visit)
			}
		}
	default:
		visit(path, false)
	}
}

// fileWith returns a file that has only the given value.
func fileWith(path []string, value string) string {
	for _, key := range slices.Backward(path) {
		if key == "0" {
			value = "[" + value + "]"
		} else {
			value = "{" + key + ": " + value + "}"
		}
	}
	return value
}

func TestEveryKeyHandlesAnEmptyValue(t *testing.T) {
	t.Parallel()
	walkKeys(reflect.TypeFor[file](), nil, func(path []string, isList bool) {
		key := strings.Join(path, ".")
		if list := strings.TrimSuffix(key, ".0"); emptyListMeans[list] == "" && (isList || !slices.Contains(scalarKeys, key)) {
			t.Errorf("%s is not classified; add it to scalarKeys or emptyListMeans", key)
		}

		values := []string{"null", `""`, `" "`}
		if key == "subjects.x.rules.0.name" {
			values = values[:1] // see TestEmptyPrefixIsRefused
		}
		for _, value := range values {
			if _, err := parse("f.yaml", []byte(fileWith(path, value))); err == nil {
				t.Errorf("%s accepts %s", key, value)
			}
		}

		if emptyListMeans[key] == listIsRefused {
			text := strings.NewReplacer("{hosts:", "{ca: web, client: true, ttl: 1d, hosts:", "{profiles:", "{ca: web, client: true, ttl: 1d, profiles:",
				"{networks:", "{enabled: true, networks:").Replace(fileWith(path, "[]"))
			if _, err := planOf(text); err == nil || !strings.Contains(err.Error(), key+": the list is empty") {
				t.Errorf("%s: got %v, want a refusal of the empty list", text, err)
			}
		}
	})
}

func TestEmptyPrefixIsRefused(t *testing.T) {
	t.Parallel()
	for entry, want := range map[string]string{
		`etcd-rw: [""]`:                "line 4: subjects.a.etcd-rw[0]: the prefix is empty; to permit all keys, use etcd-rw-all: true",
		"consul-kv-ro:":                "consul-kv-ro-all: true",
		"etcd-ro:\n    - /a/\n    -\n": "etcd-ro-all: true",
		`rules: [{space: etcd, name: "", prefix: true, access: write}]`: "use all: true",
		`rules: [{space: service, prefix: true, access: write}]`:        "use all: true",
		`rules: [{space: key, name: a, all: true, access: write}]`:      "both name and all",
		`rules: [{space: etcd, name: "", access: write}]`:               "is not valid",
	} {
		_, err := planOf("subjects:\n  a:\n    discover: true\n    " + entry)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", entry, err, want)
		}
	}
}

func TestExportKeepsAllKeysApartFromLiteralPrefixes(t *testing.T) {
	t.Parallel()
	s := sampleState()
	shop := &s.access.Identities[1]
	shop.Rules = []admintypes.Rule{
		{Space: "etcd", Prefix: true, Access: "read"},
		{Space: "etcd", Name: "*", Prefix: true, Access: "write"},
		{Space: "etcd", Name: "all", Prefix: true, Access: "write"},
		{Space: "etcd", Name: " ", Prefix: true, Access: "write"},
		{Space: "key", Prefix: true, Access: "write"},
		{Space: "node", Prefix: true, Access: "write"},
		{Space: "operator", Access: "read"},
	}

	exported, err := yaml.Marshal(s.export())
	testkit.Check(t, err)
	for _, want := range []string{"etcd-ro-all: true", "consul-kv-rw-all: true", " all: true", "etcd-rw: ['*', all]"} {
		if !strings.Contains(string(exported), want) {
			t.Errorf("the export lacks %q:\n%s", want, exported)
		}
	}

	f, err := parse("f.yaml", exported)
	testkit.Check(t, err)
	p, err := newPlan(f, s, io.Discard)
	testkit.Check(t, err)
	if len(p.steps)+len(p.skipped) > 0 {
		t.Errorf("the export changes %v and skips %v", p.steps, p.skipped)
	}
}
