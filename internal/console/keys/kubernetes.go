package keys

import (
	"encoding/json"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"holdfast.dev/holdfast/internal/console/web"
)

// The first bytes of the values that kube-apiserver stores.
const (
	protobufMagic  = "k8s\x00"
	cborMagic      = "\xd9\xd9\xf7"
	encryptedMagic = "k8s:enc:"
)

// object describes a Kubernetes object.
type object struct {
	Encoding                          string // protobuf, JSON or CBOR; empty if the object is encrypted
	APIVersion, Kind, Namespace, Name string
	Provider                          string // of the encryption, with the name of its key
	FromKey                           bool   // the kind and the names are derived from the key
}

// objectOf returns the Kubernetes object in a value, or nil.
func objectOf(key, value string) *object {
	var o object
	switch {
	case strings.HasPrefix(value, encryptedMagic):
		o = objectAt(key)
		parts := strings.SplitN(value[len(encryptedMagic):], ":", 4) // provider, version, name, ciphertext
		if o.Provider = "unknown provider"; len(parts) == 4 {
			o.Provider = web.Shorten(100, fmt.Sprintf("%s %s, %s", parts[0], parts[1], parts[2]))
		}
	case strings.HasPrefix(value, protobufMagic):
		// A runtime.Unknown contains a TypeMeta and the object, which begins with an ObjectMeta.
		unknown := []byte(value[len(protobufMagic):])
		kind, meta := field(unknown, 1), field(field(unknown, 2), 1)
		o = object{
			Encoding: "protobuf", APIVersion: string(field(kind, 1)), Kind: string(field(kind, 2)),
			Name: string(field(meta, 1)), Namespace: string(field(meta, 3)),
		}
	case strings.HasPrefix(value, cborMagic) && strings.Contains(value, "apiVersion"):
		o = objectAt(key)
		o.Encoding = "CBOR"
	case strings.HasPrefix(value, "{") && strings.Contains(value, `"apiVersion"`):
		var j struct {
			APIVersion, Kind string
			Metadata         struct{ Name, Namespace string }
		}
		if json.Unmarshal([]byte(value), &j) == nil {
			o = object{Encoding: "JSON", APIVersion: j.APIVersion, Kind: j.Kind, Name: j.Metadata.Name, Namespace: j.Metadata.Namespace}
		}
	}
	if o.Kind == "" {
		return nil
	}
	return &o
}

// objectAt describes an object by its key, which is /PREFIX/[GROUP/]RESOURCE/[NAMESPACE/]NAME.
func objectAt(key string) object {
	o := object{Kind: "Object", FromKey: true}
	parts := strings.Split(strings.TrimPrefix(key, "/"), "/")[1:]
	if len(parts) > 2 && (strings.Contains(parts[0], ".") || parts[0] == "services") {
		parts = parts[1:]
	}
	if len(parts) != 2 && len(parts) != 3 {
		return o
	}
	kinds := map[string]string{"secrets": "Secret", "configmaps": "ConfigMap", "pods": "Pod", "minions": "Node", "specs": "Service"}
	if o.Kind, o.Name = kinds[parts[0]], parts[len(parts)-1]; o.Kind == "" {
		o.Kind = parts[0]
	}
	if len(parts) == 3 {
		o.Namespace = parts[1]
	}
	return o
}

// protoField is a field of a protobuf message whose schema is unknown.
type protoField struct {
	number protowire.Number
	bytes  []byte // nil for a scalar
	scalar uint64
}

// fieldsOf returns the fields of a message, and reports whether all of it is valid.
func fieldsOf(message []byte) (fields []protoField, ok bool) {
	for len(message) > 0 {
		number, kind, n := protowire.ConsumeTag(message)
		if n < 0 {
			return fields, false
		}
		f, rest := protoField{number: number}, message[n:]
		switch kind {
		case protowire.BytesType:
			f.bytes, n = protowire.ConsumeBytes(rest)
		case protowire.VarintType:
			f.scalar, n = protowire.ConsumeVarint(rest)
		case protowire.Fixed64Type:
			f.scalar, n = protowire.ConsumeFixed64(rest)
		default: // Kubernetes uses no other wire type
			n = -1
		}
		if n < 0 {
			return fields, false
		}
		fields, message = append(fields, f), rest[n:]
	}
	return fields, true
}

// field returns the first string or message with the given number.
func field(message []byte, number protowire.Number) []byte {
	fields, _ := fieldsOf(message)
	for _, f := range fields {
		if f.number == number {
			return f.bytes
		}
	}
	return nil
}

// maxProtoDepth limits the nesting that outline follows.
const maxProtoDepth = 16

// fieldNames returns the names of the fields inside the field parent, indexed by number. It covers
// runtime.Unknown and ObjectMeta, which all kinds share.
func fieldNames(parent string) []string {
	switch parent {
	case "envelope":
		return []string{1: "typeMeta", "raw", "contentEncoding", "contentType"}
	case "typeMeta":
		return []string{1: "apiVersion", "kind"}
	case "raw":
		return []string{1: "metadata"}
	case "metadata":
		return []string{
			1: "name", "generateName", "namespace", "selfLink", "uid", "resourceVersion", "generation", "creationTimestamp",
			"deletionTimestamp", "deletionGracePeriodSeconds", "labels", "annotations", "ownerReferences", "finalizers", 17: "managedFields",
		}
	case "creationTimestamp", "deletionTimestamp", "time":
		return []string{1: "seconds", "nanos"}
	case "labels", "annotations":
		return []string{1: "key", "value"}
	case "ownerReferences":
		return []string{1: "kind", 3: "name", "uid", "apiVersion", "controller", "blockOwnerDeletion"}
	case "managedFields":
		return []string{1: "manager", "operation", "apiVersion", "time", 6: "fieldsType", "fieldsV1", "subresource"}
	case "fieldsV1":
		return []string{1: "Raw"}
	}
	return nil
}

// outline writes the fields of a message by name or number, one on each line, and omits empty strings.
func outline(b *strings.Builder, fields []protoField, parent string, depth int) {
	indent, names := strings.Repeat("  ", depth), fieldNames(parent)
	for _, f := range fields {
		name, text := fmt.Sprint(f.number), string(f.bytes)
		nested := !isText(text) || strings.HasPrefix(text, "\n")
		if int(f.number) < len(names) && names[f.number] != "" {
			name, nested = names[f.number], fieldNames(names[f.number]) != nil
		}
		switch inner, isMessage := fieldsOf(f.bytes); {
		case f.bytes == nil:
			fmt.Fprintf(b, "%s%s: %d\n", indent, name, int64(f.scalar)) // Kubernetes uses only signed integers
		case text == "":
		case isMessage && nested && depth < maxProtoDepth:
			fmt.Fprintf(b, "%s%s:\n", indent, name)
			outline(b, inner, name, depth+1)
		default:
			fmt.Fprintf(b, "%s%s: %q\n", indent, name, text)
		}
	}
}
