package api

import (
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// Parameter is a query parameter. A field of a request declares it with the tag query:"NAME",
// query:"NAME,flag" or query:"NAME,required". The optional tags default and invalid give its default
// value and the hint for an invalid value. In the request of a POST, the field also needs json:"-".
//
// The field is a string, a []string, a bool, an int, a uint64, a time.Time, or an int64 that cannot
// be negative.
type Parameter struct {
	Name     string
	Flag     bool // the field is true if the parameter is present, whatever its value
	Required bool
	Field    reflect.StructField
}

// Parameters returns the query parameters of a request type. The type url.Values has none, and
// stands for the whole query.
func Parameters(request reflect.Type) (list []Parameter) {
	if request.Kind() != reflect.Struct {
		return nil
	}
	for _, f := range reflect.VisibleFields(request) {
		if name, kind, _ := strings.Cut(f.Tag.Get("query"), ","); name != "" {
			list = append(list, Parameter{name, kind == "flag", kind == "required", f})
		}
	}
	return list
}

// encodeQuery returns the query of req, without the optional parameters that are zero.
func encodeQuery(req any) string {
	if values, ok := req.(url.Values); ok {
		return values.Encode()
	}
	var parts []string
	for _, p := range Parameters(reflect.TypeOf(req)) {
		switch field := reflect.ValueOf(req).FieldByIndex(p.Field.Index); {
		case field.IsZero() && !p.Required:
		case p.Flag:
			parts = append(parts, p.Name)
		default:
			for _, text := range formatValue(field.Interface()) {
				parts = append(parts, p.Name+"="+url.QueryEscape(text))
			}
		}
	}
	return strings.Join(parts, "&")
}

func formatValue(value any) []string {
	switch v := value.(type) {
	case []string:
		return v
	case time.Time:
		return []string{v.UTC().Format(time.RFC3339Nano)}
	}
	return []string{fmt.Sprint(value)}
}

// ParseQuery returns a request that contains the parameters of query. If the request has the method
// CheckQuery, ParseQuery also returns the error of that method.
func (r Route[Req, Resp]) ParseQuery(query url.Values) (req Req, err error) {
	if whole, ok := any(query).(Req); ok {
		return whole, nil
	}
	known := Parameters(r.Request)
	for name := range query {
		if r.Strict && !slices.ContainsFunc(known, func(p Parameter) bool { return p.Name == name }) {
			return req, pkitypes.ErrBadRequest.WithHint("unknown parameter %q", name)
		}
	}
	for _, p := range known {
		field, text, given := reflect.ValueOf(&req).Elem().FieldByIndex(p.Field.Index), query.Get(p.Name), query.Has(p.Name)
		if usual, ok := p.Field.Tag.Lookup("default"); ok && (!given || text == "" && !r.Strict) {
			text, given = usual, true
		}
		switch hint := p.Field.Tag.Get("invalid"); {
		case p.Flag:
			field.SetBool(given)
		case !given && !p.Required, setValue(field, text, query[p.Name]) == nil:
		case hint != "":
			return req, pkitypes.ErrBadRequest.WithHint("%s", hint)
		default:
			return req, pkitypes.ErrBadRequest.WithHint("cannot parse %s=%q", p.Name, text)
		}
	}
	if c, ok := any(req).(interface{ CheckQuery() error }); ok {
		err = c.CheckQuery()
	}
	return req, err
}

// setValue stores the first value of a parameter in field, or all values if field is a list.
func setValue(field reflect.Value, first string, all []string) (err error) {
	switch to := field.Addr().Interface().(type) {
	case *[]string:
		*to = all
	case *bool:
		*to, err = strconv.ParseBool(first)
	case *int:
		*to, err = strconv.Atoi(first)
	case *uint64:
		*to, err = strconv.ParseUint(first, 10, 64)
	case *int64:
		var n uint64
		n, err = strconv.ParseUint(first, 10, 63)
		*to = int64(n)
	case *time.Time:
		*to, err = time.Parse(time.RFC3339Nano, first)
	default:
		field.SetString(first)
	}
	return err
}
