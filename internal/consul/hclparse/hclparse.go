// Package hclparse parses HCL version 1, the syntax of Consul's configuration files and ACL rules.
// It bounds the parser's nesting, converts its panics to errors, and adds line numbers and hints.
package hclparse

import (
	"errors"
	"fmt"

	"github.com/hashicorp/hcl"
	"github.com/hashicorp/hcl/hcl/ast"
	"github.com/hashicorp/hcl/hcl/parser"
	"github.com/hashicorp/hcl/hcl/scanner"
	"github.com/hashicorp/hcl/hcl/token"

	"holdfast.dev/holdfast/internal/base/userfile"
)

// Parse parses data and calls convert with the top-level items. The syntax tree must be used only
// in convert, because reading a value from it can panic.
func Parse(data []byte, convert func(*ast.ObjectList) error) (err error) {
	defer func() {
		// The library panics on some invalid values that its parser accepts, such as a number with
		// too many digits.
		if r := recover(); r != nil {
			err = fmt.Errorf("cannot parse a value: %v", r)
		}
	}()
	if err := checkNesting(data); err != nil {
		return err
	}
	file, err := parse(data)
	if err != nil {
		return err
	}
	list, ok := file.Node.(*ast.ObjectList)
	if !ok {
		return errors.New("expected key-value pairs")
	}
	return convert(list)
}

func parse(data []byte) (*ast.File, error) {
	file, err := hcl.ParseBytes(data)
	if at, ok := errors.AsType[*parser.PosError](err); ok {
		return nil, fmt.Errorf("line %d: %w%s", at.Pos.Line, at.Err, advice(at.Err))
	}
	return file, err
}

// advice returns a hint about the likely cause of a scanner error, because the error does not
// name the offending character.
func advice(err error) string {
	switch err.Error() {
	case "illegal char escape":
		return ` (write each backslash twice, as in "C:\\data")`
	case "illegal char":
		return ` (write key = "text", with straight double quotes and ordinary spaces)`
	}
	return ""
}

// checkNesting enforces the nesting limits before parsing, because the parser recurses for each
// level.
func checkNesting(data []byte) error {
	s := scanner.New(data)
	s.Error = func(token.Pos, string) {} // the parser reports the error
	var size userfile.Nesting
	depth, labels := 0, 0
	for t := s.Scan(); t.Type != token.EOF; t = s.Scan() {
		switch t.Type {
		case token.COMMENT:
		case token.IDENT, token.STRING: // a "b" "c" { } has three levels
			labels++
		case token.LBRACE, token.LBRACK:
			depth, labels = depth+1, 0
		case token.RBRACE, token.RBRACK:
			depth, labels = max(depth-1, 0), 0
			continue
		case token.ASSIGN, token.COMMA:
			labels = 0
			continue
		}
		if err := size.Add(t.Pos.Line, depth+labels); err != nil {
			return err
		}
	}
	return nil
}
