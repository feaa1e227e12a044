package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// headerBytes is a little less than the servers accept in the headers of a request.
	headerBytes = 60_000
	// inputWait is how long the attacker waits for the answer to an input.
	inputWait = 30 * time.Second
)

// entrance is a Kafka API, or a route of an HTTP server.
type entrance struct {
	name   string
	inputs []input
}

// input is a request that may cost the broker far more memory than its size.
type input struct {
	name string
	// build makes the request with about so many bytes.
	build func(size int) sender
}

// A sender sends one request, and waits for the answer. It fails only if it cannot log in: the
// broker may refuse the request in any way. Several goroutines may call it at once.
type sender func(context.Context) error

// entrances returns each API that the broker announces, and each route in its source code.
func (a *addresses) entrances(ctx context.Context) (all []entrance, _ error) {
	apis, errAPIs := a.versions()
	calls, err := envelopeCalls(".")
	if err := errors.Join(err, errAPIs); err != nil {
		return nil, err
	}
	for _, api := range apis {
		if kmsg.RequestForKey(api.ApiKey) == nil {
			return nil, fmt.Errorf("the broker has the API %d, and the attacker's library does not: update it", api.ApiKey)
		}
		all = append(all, entrance{"kafka " + kmsg.NameForKey(api.ApiKey), a.kafkaInputs(api, calls)})
	}
	cluster := (&attack{addresses: *a}).proxyCluster(ctx)
	for _, p := range a.ports() {
		s, err := readSurface(".", p.packages...)
		if err != nil {
			return nil, err
		}
		for _, route := range s.routes {
			all = append(all, entrance{p.name + " " + route, p.inputs(strings.NewReplacer("{cluster}", cluster, "{$}", "").Replace(route), s)})
		}
	}
	return all, nil
}

// envelopeCalls returns the surface.lists of the calls that the API Envelope carries as JSON.
func envelopeCalls(root string) ([]string, error) {
	transforms, errTransforms := readSurface(root, "transform/api")
	links, err := readSurface(root, "link/api")
	if err := errors.Join(err, errTransforms); err != nil {
		return nil, err
	}
	calls := transforms.lists
	for _, list := range links.lists {
		// Without this first key, the broker takes it as a call about transforms.
		calls = append(calls, `{"link_verb":"create","name":"a",`+list[1:])
	}
	return calls, nil
}

// repeated returns about size bytes of copies of a text.
func repeated(text string, size int) string { return strings.Repeat(text, size/len(text)) }

// expand replaces the placeholder in one of surface.lists with about size bytes of items.
func expand(list string, size int) string {
	if strings.Contains(list, members) {
		var all []byte
		for i := int64(0); len(all) < size; i++ {
			all = append(strconv.AppendInt(append(all, '"'), i, 36), `":"",`...)
		}
		return strings.Replace(list, members, string(all)+`"":""`, 1)
	}
	return strings.NewReplacer(texts, repeated(`"",`, size)+`""`, objects, repeated("{},", size)+"{}").Replace(list)
}

// kafkaInputs returns an input for each list of a request, and one with long texts.
func (a *addresses) kafkaInputs(api kmsg.ApiVersionsResponseApiKey, calls []string) (inputs []input) {
	// encode returns a request in which change has changed the field with a name.
	encode := func(version int16, change func(name string, field reflect.Value)) []byte {
		req := kmsg.RequestForKey(api.ApiKey)
		fillPlainly(reflect.ValueOf(req).Elem(), "", change)
		req.SetVersion(version)
		return formatter.AppendRequest(nil, req, 1)
	}
	add := func(name string, frame func(size int) []byte) {
		inputs = append(inputs, input{name, func(size int) sender { return a.kafkaSender(frame(size)) }})
	}
	add("long texts", func(size int) []byte {
		return encode(api.MaxVersion, func(_ string, v reflect.Value) {
			if v.Kind() == reflect.String {
				v.SetString(theirs + repeated("(a", min(size, 32_000)))
			}
		})
	})
	encode(api.MaxVersion, func(list string, v reflect.Value) {
		if v.Kind() != reflect.Slice {
			return
		}
		with := func(version int16, items reflect.Value) []byte {
			return encode(version, func(name string, v reflect.Value) {
				if name == list {
					v.Set(items)
				}
			})
		}
		zeros := func(n int) reflect.Value { return reflect.MakeSlice(v.Type(), n, n) }
		// The newest version that has the list has the shortest items.
		for version := api.MaxVersion; version >= api.MinVersion; version-- {
			if each := len(with(version, zeros(2))) - len(with(version, zeros(1))); each > 0 {
				add(list, func(size int) []byte { return with(version, zeros(size/each)) })
				add(list+" below long texts", func(size int) []byte { return encode(version, belowLongTexts(list, size)) })
				break
			}
		}
		if api.ApiKey == int16(kmsg.Envelope) && list == ".RequestData" {
			for _, call := range calls {
				add(call, func(size int) []byte { return with(api.MaxVersion, reflect.ValueOf([]byte(expand(call, size)))) })
			}
		}
	})
	return inputs
}

// belowLongTexts gives a list many different items, and makes all texts outside the list long. That
// finds code which copies a name for each item. The items are few enough to be accepted.
func belowLongTexts(list string, size int) func(name string, v reflect.Value) {
	return func(name string, v reflect.Value) {
		if v.Kind() == reflect.String {
			v.SetString(theirs + repeated("a", 32_000))
		}
		if name != list {
			return
		}
		n := min(size/128, 9000)
		v.Set(reflect.MakeSlice(v.Type(), n, n))
		for i := range n {
			fillPlainly(v.Index(i), "", func(_ string, field reflect.Value) {
				if field.Kind() == reflect.String {
					field.SetString(theirs + strconv.Itoa(i))
				} else if field.Kind() == reflect.Int32 {
					field.SetInt(int64(i))
				}
			})
		}
	}
}

// fillPlainly gives each list one item, each number the value 1, and each text a name to which the
// attacker has rights. Then it calls visit with each value.
func fillPlainly(v reflect.Value, name string, visit func(name string, v reflect.Value)) {
	switch {
	case v.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if field.IsExported() {
				fillPlainly(value, name+"."+field.Name, visit)
			}
		}
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillPlainly(v.Index(0), name+"[0]", visit)
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillPlainly(v.Elem(), name, visit)
	case v.Kind() == reflect.String:
		v.SetString(proxyTopic)
	case v.CanInt():
		v.SetInt(1)
	}
	visit(name, v)
}

func (a *addresses) kafkaSender(frame []byte) sender {
	return func(ctx context.Context) error {
		c, err := dial(a.Kafka)
		if err != nil {
			return err
		}
		defer c.Close()
		defer context.AfterFunc(ctx, func() { c.Close() })()
		if err := errors.Join(c.SetDeadline(time.Now().Add(inputWait)), c.login(attacker, password(attacker))); err != nil {
			return err
		}
		if _, err := c.Write(frame); err == nil {
			_, _ = c.receive()
		}
		return nil
	}
}

// pathValues name things that the attacker may use. All other wildcards get proxyTopic.
var pathValues = map[string]string{
	"{namespace}": "topics", "{table}": "m_table", "{id}": "1", "{version}": "1", "{partition}": "0", "{offset}": "0", "{part}": "value",
}

// httpRequest is a request to a port. Only method and path must be set.
type httpRequest struct{ method, path, host, header, media, body string }

// inputs returns the inputs for a route.
func (p port) inputs(route string, s *surface) (inputs []input) {
	method, pattern, _ := strings.Cut(route, " ")
	path := braces.ReplaceAllStringFunc(pattern, func(wildcard string) string { return cmp.Or(pathValues[wildcard], proxyTopic) })
	add := func(name string, change func(r *httpRequest, size int)) {
		inputs = append(inputs, input{name, func(size int) sender {
			r := httpRequest{method: method, path: path, media: "application/json"}
			change(&r, size)
			return func(ctx context.Context) error { return p.send(ctx, r) }
		}})
	}
	form := func(size int) string {
		value := "=" + repeated("a,", size/(len(s.parameters)+1)-20) + "&"
		return strings.Join(s.parameters, value) + value
	}
	add("a long host", func(r *httpRequest, _ int) { r.host = repeated("&", headerBytes) + ".localhost" })
	add("long headers", func(r *httpRequest, _ int) { r.header = repeated("a,;", headerBytes/len(listHeaders)) })
	add("long parameters", func(r *httpRequest, _ int) { r.path += "?" + form(headerBytes) })
	if n := strings.Count(pattern, "{"); n > 0 {
		add("long names", func(r *httpRequest, _ int) {
			r.path = braces.ReplaceAllString(pattern, writerPrefix+repeated("&%1F", headerBytes/n))
		})
	}
	if method == http.MethodGet || method == http.MethodDelete {
		add("a body", func(r *httpRequest, size int) { r.body = expand("{"+members+"}", size) })
		return inputs
	}
	add("a long form", func(r *httpRequest, size int) { r.media, r.body = "application/x-www-form-urlencoded", form(size) })
	add("nested JSON", func(r *httpRequest, size int) { r.body = repeated(`{"":`, size) })
	if p.name == "admin" || p.name == "console" { // the first refuses the attacker, and the second takes only forms
		return inputs
	}
	for _, list := range slices.Concat(s.lists, []string{"{" + members + "}"}) {
		add(list, func(r *httpRequest, size int) { r.body = expand(list, size) })
	}
	return inputs
}

// listHeaders are headers whose values servers split.
var listHeaders = []string{"Accept", "Cache-Control", "Cookie", "Range", "X-Forwarded-Host", "X-Iceberg-Access-Delegation"}

// send is the sender of an HTTP request.
func (p port) send(ctx context.Context, r httpRequest) error {
	req, err := http.NewRequestWithContext(ctx, r.method, "http://"+p.address+r.path, strings.NewReader(r.body))
	if err != nil {
		return err
	}
	req.Host = r.host
	req.Header.Set("Content-Type", r.media)
	req.Header.Set("Accept", "text/html, */*")
	if r.header != "" {
		for _, name := range listHeaders {
			req.Header.Set(name, r.header+req.Header.Get(name))
		}
	}
	browser := &http.Client{Timeout: inputWait}
	if p.name != "console" {
		req.SetBasicAuth(attacker, password(attacker))
	} else if err := logInToConsole(browser, req, attacker); err != nil {
		return fmt.Errorf("log in to the console: %w", err)
	}
	if resp, err := browser.Do(req); err == nil {
		_, _ = io.Copy(io.Discard, resp.Body)
		resp.Body.Close()
	}
	return nil
}

var formToken = regexp.MustCompile(`name="token" value="(\w+)"`)

// logInToConsole gives a browser a session, and a request the form token of that session.
func logInToConsole(browser *http.Client, req *http.Request, user string) error {
	browser.Jar, _ = cookiejar.New(nil) // it never fails
	tokenOf := func(resp *http.Response, err error) (string, error) {
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		page, _ := io.ReadAll(resp.Body) // a part of the page may have the token
		if found := formToken.FindSubmatch(page); found != nil && resp.StatusCode == http.StatusOK {
			return string(found[1]), nil
		}
		return "", fmt.Errorf("%s has no form: %s", resp.Request.URL, resp.Status)
	}
	page := "http://" + req.URL.Host + "/login"
	token, err := tokenOf(browser.Get(page))
	if err == nil {
		form := url.Values{"token": {token}, "user": {user}, "password": {password(user)}, "next": {"/access/account"}}
		token, err = tokenOf(browser.PostForm(page, form))
	}
	req.Header.Set("X-Form-Token", token)
	return err
}
