package storemeter

import (
	"strings"
	"sync"
)

// accountsMax limits the accounts of a Meter. Further requests belong to no account.
const accountsMax = 100_000

// Requests counts requests by the kinds for which stores have prices.
type Requests struct {
	Puts      float64 `json:"puts"`
	Gets      float64 `json:"gets"` // with HEAD
	Lists     float64 `json:"lists"`
	Deletes   float64 `json:"deletes"`
	BytesRead float64 `json:"bytes_read"`
}

// Plus returns r and factor times more.
func (r Requests) Plus(factor float64, more Requests) Requests {
	return Requests{r.Puts + factor*more.Puts, r.Gets + factor*more.Gets, r.Lists + factor*more.Lists,
		r.Deletes + factor*more.Deletes, r.BytesRead + factor*more.BytesRead}
}

// Count returns the number of all requests.
func (r Requests) Count() float64 { return r.Puts + r.Gets + r.Lists + r.Deletes }

// Cost returns what the requests and the bytes read cost.
func (r Requests) Cost(p *RequestPrices) float64 {
	return (r.Puts*p.Per1000Puts+r.Gets*p.Per1000Gets+r.Lists*p.Per1000Lists+r.Deletes*p.Per1000Deletes)/1000 + r.BytesRead/(1<<30)*p.PerGiBRead
}

func requestsOf(op operation, count, bytes float64) Requests {
	switch op {
	case opPut, opPutStream:
		return Requests{Puts: count}
	case opList:
		return Requests{Lists: count}
	case opDelete:
		return Requests{Deletes: count}
	}
	return Requests{Gets: count, BytesRead: bytes}
}

// accounts has the requests that the store has answered, by the account of their keys.
type accounts struct {
	mu     sync.Mutex
	nameOf func(key string) string
	byName map[string]*Requests
}

func (a *accounts) add(key string, r Requests) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.nameOf == nil {
		return
	}
	name := a.nameOf(key)
	if sum := a.byName[name]; sum != nil {
		*sum = sum.Plus(1, r)
	} else if name != "" && len(a.byName) < accountsMax {
		a.byName[strings.Clone(name)] = &r
	}
}

// KeepAccounts makes the Meter count later requests by the account that nameOf returns for their
// key; "" is none. nameOf must be fast, and take no lock.
func (m *Meter) KeepAccounts(nameOf func(key string) string) {
	m.accounts.mu.Lock()
	defer m.accounts.mu.Unlock()
	m.accounts.nameOf, m.accounts.byName = nameOf, map[string]*Requests{}
}

// ByOwner returns all requests since New, by the owners of their accounts. It forgets the accounts
// that have none. The owner "" has their requests, and those that failed or were repeated.
func (m *Meter) ByOwner(owners map[string]string) map[string]Requests {
	m.accounts.mu.Lock()
	defer m.accounts.mu.Unlock()
	all := map[string]Requests{}
	for op := range operations {
		all[""] = all[""].Plus(1, m.requests(op))
	}
	for name, r := range m.accounts.byName {
		if owner := owners[name]; owner == "" {
			delete(m.accounts.byName, name)
		} else {
			all[owner], all[""] = all[owner].Plus(1, *r), all[""].Plus(-1, *r)
		}
	}
	return all
}
