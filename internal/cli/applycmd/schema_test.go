package applycmd

import (
	"encoding"
	"flag"
	"maps"
	"os"
	"reflect"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the JSON Schema")

type object = map[string]any

// schemaOf returns the JSON Schema of t, and adds its keys to keys, except for those of a policy. The
// schema has no references, so that it can be embedded in the schema of a Helm chart.
func schemaOf(t reflect.Type, keys map[string]bool) object {
	switch reflect.New(t).Interface().(type) {
	case *pkitypes.Mode:
		return object{"enum": []pkitypes.Mode{pkitypes.ModeInternal, pkitypes.ModeSelfSigned, pkitypes.ModeExternal}}
	case *certs.Rule:
		return object{"enum": []certs.Rule{certs.RuleMatch, certs.RuleSupplied, certs.RuleOptional}}
	case *certs.Duration:
		return object{"type": []string{"string", "integer"}, "minimum": 0, "maximum": 0}
	case *duration:
		return object{"type": "string", "pattern": "^([0-9.]+(ms|s|m|h|d))+$"}
	case *size:
		return object{"type": []string{"string", "integer"}}
	case encoding.TextUnmarshaler:
		return object{"type": "string"}
	case *certs.Policy:
		keys = map[string]bool{}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return schemaOf(t.Elem(), keys)
	case reflect.Slice:
		return object{"type": "array", "items": schemaOf(t.Elem(), keys)}
	case reflect.Map:
		return object{"type": []string{"object", "null"}, "additionalProperties": schemaOf(t.Elem(), keys)}
	case reflect.Struct:
		properties := object{}
		for i := range t.NumField() {
			if name, options, _ := strings.Cut(t.Field(i).Tag.Get("yaml"), ","); options == "inline" {
				maps.Copy(properties, schemaOf(t.Field(i).Type, keys)["properties"].(object))
			} else if t.Field(i).IsExported() {
				properties[name], keys[name] = schemaOf(t.Field(i).Type, keys), true
			}
		}
		s := object{"type": []string{"object", "null"}, "properties": properties, "additionalProperties": false}
		if properties["enabled"] != nil {
			s["required"] = []string{"enabled"}
		}
		return s
	default:
		return object{"type": map[reflect.Kind]string{reflect.String: "string", reflect.Bool: "boolean", reflect.Int: "integer"}[t.Kind()]}
	}
}

func TestSchemaAndReferenceMatchTheTypes(t *testing.T) {
	t.Parallel()
	const dir = "../../../docs/reference/"
	keys := map[string]bool{}
	schema := schemaOf(reflect.TypeFor[file](), keys)
	schema["$schema"], schema["title"] = "http://json-schema.org/draft-07/schema#", "The file of holdfast apply"
	want, err := cmdutil.JSONText(schema)
	testkit.Check(t, err)
	if *rewrite {
		testkit.Check(t, os.WriteFile(dir+"apply.schema.json", []byte(want), 0o644))
	}
	if got, err := os.ReadFile(dir + "apply.schema.json"); string(got) != want {
		t.Errorf("apply.schema.json is outdated (%v); run `make docs`", err)
	}
	page, err := os.ReadFile(dir + "apply-file.md")
	testkit.Check(t, err)
	for key := range keys {
		if !strings.Contains(string(page), "`"+key+"`") {
			t.Errorf("apply-file.md does not describe the key %s", key)
		}
	}
}
