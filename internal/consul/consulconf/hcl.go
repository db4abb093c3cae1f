package consulconf

import (
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/hashicorp/hcl/hcl/ast"
	"github.com/hashicorp/hcl/hcl/token"

	"holdfast.dev/holdfast/internal/consul/hclparse"
)

// fromHCL parses an HCL version 1 file into the same types that encoding/json produces. notes
// contains warnings with their line numbers.
func fromHCL(data []byte) (top map[string]any, notes []string, err error) {
	err = hclparse.Parse(data, func(list *ast.ObjectList) (err error) {
		top, err = hclObject(list, &notes)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	return top, notes, nil
}

func hclObject(list *ast.ObjectList, notes *[]string) (map[string]any, error) {
	object := map[string]any{}
	for _, item := range list.Items {
		v, err := hclValue(item.Val, notes)
		if err != nil {
			return nil, err
		}
		for i := len(item.Keys) - 1; i > 0; i-- { // sink "name" { … } means sink = { "name" = { … } }
			v = map[string]any{hclKey(item.Keys[i]): v}
		}
		key := hclKey(item.Keys[0])
		before, known := object[key]
		if !known {
			object[key] = v
			continue
		}
		older, several := elements(before)
		newer, more := elements(v)
		if several || more {
			object[key] = append(older, newer...)
			continue
		}
		object[key] = v
		*notes = append(*notes, duplicateKeyWarning(item.Pos().Line, key))
	}
	return object, nil
}

// elements returns the elements of a value for merging. When a key is repeated, blocks and lists
// are concatenated, but a scalar replaces the previous value. The gathers result is false for a
// scalar.
func elements(v any) (all []any, gathers bool) {
	switch v := v.(type) {
	case []any:
		return v, true
	case map[string]any:
		return []any{v}, true
	}
	return []any{v}, false
}

func hclKey(k *ast.ObjectKey) string {
	text, _ := k.Token.Value().(string) // an identifier or a string
	return text
}

func hclValue(n ast.Node, notes *[]string) (any, error) {
	switch n := n.(type) {
	case *ast.ObjectType:
		return hclObject(n.List, notes)
	case *ast.ListType:
		list := make([]any, 0, len(n.List))
		for _, e := range n.List {
			v, err := hclValue(e, notes)
			if err != nil {
				return nil, err
			}
			list = append(list, v)
		}
		return list, nil
	case *ast.LiteralType:
		switch n.Token.Type {
		case token.NUMBER:
			i, err := strconv.ParseInt(n.Token.Text, 0, 64) // 0x10 is a number too
			if err != nil {
				return nil, fmt.Errorf("line %d: %s is not a valid number or is out of range", n.Pos().Line, n.Token.Text)
			}
			if decimal, err := strconv.ParseInt(n.Token.Text, 10, 64); err == nil && decimal != i {
				*notes = append(*notes, fmt.Sprintf("line %d: %s has a leading zero, so it is read as octal (%d), as in Consul: remove the zero", n.Pos().Line, n.Token.Text, i))
			}
			return json.Number(strconv.FormatInt(i, 10)), nil
		case token.FLOAT:
			return json.Number(n.Token.Text), nil
		}
		return n.Token.Value(), nil
	}
	return nil, fmt.Errorf("line %d: expected a value", n.Pos().Line)
}
