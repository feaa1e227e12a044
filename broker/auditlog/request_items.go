package auditlog

// A handler carries out each part of a request by itself, mostly a partition, and answers it with a
// code of its own. A request may name a part twice, and the handler then runs both. So each part of
// the request is paired with its own code, and an event has only parts that belong together:
//
//	request    0: -1    1: 5      2: 7    0: 3
//	response   done     denied    done    done
//	events     success {0: -1, 2: 7}      denied {1: 5}      success {0: 3}

// itemKey identifies a part of a request: a partition, or something that has only a name.
type itemKey struct {
	name      string
	partition int32
}

// requestItem is what a request wants at a place.
type requestItem[V any] struct {
	itemKey
	value V
}

// answered notes the code of the next part of the response.
func (d *describer) answered(at itemKey, code int16, message *string) {
	d.answers[at] = append(d.answers[at], resultOf(code, message))
}

// answerTo returns the result for the next part of the request at a place, nil if the response has
// none. whole is the result of the request as a whole, which counts if it has failed.
func (d *describer) answerTo(at itemKey, whole *result) *result {
	if whole.failed() {
		return whole
	}
	queue := d.answers[at]
	if len(queue) == 0 {
		return nil
	}
	d.answers[at] = queue[1:]
	return queue[0]
}

// emitParts emits the events for parts of one resource, in the order of their first parts. details
// returns the details for the parts of one event.
func emitParts[V any](d *describer, action, name string, whole *result, parts []requestItem[V], details func([]requestItem[V]) Details) {
	type key struct {
		outcome Outcome
		round   int // how often the request has named the place before
	}
	type batch struct {
		parts  []requestItem[V]
		result result
	}
	var order []*batch
	batches, rounds := map[key]*batch{}, map[itemKey]int{}
	for _, p := range parts {
		r := d.answerTo(p.itemKey, whole)
		if d.Response == nil {
			r = &result{}
		} else if r == nil {
			continue // the handler has left it out
		}
		k := key{outcome: Success}
		if r.failed() {
			k.outcome = outcomeOfCode(r.code)
		}
		if k.outcome == Success || k.outcome == Unknown { // a refusal may be shortened
			k.round = rounds[p.itemKey]
			rounds[p.itemKey]++
		}
		if batches[k] == nil {
			batches[k] = &batch{result: *r}
			order = append(order, batches[k])
		}
		batches[k].parts = append(batches[k].parts, p)
	}
	if len(parts) == 0 && whole.failed() {
		d.emit(action, name, nil, whole)
	}
	for _, b := range order {
		d.emit(action, name, details(b.parts), &b.result)
	}
}

// byPartition returns the values of parts of one topic.
func byPartition[V any](parts []requestItem[V]) map[int32]V {
	values := map[int32]V{}
	for _, p := range parts {
		values[p.partition] = p.value
	}
	return values
}

// byTopic returns the values of parts by topic and partition.
func byTopic[V any](parts []requestItem[V]) map[string]map[int32]V {
	values := map[string]map[int32]V{}
	for _, p := range parts {
		topic := cut(p.name, textBytesMax)
		if values[topic] == nil {
			values[topic] = map[int32]V{}
		}
		values[topic][p.partition] = p.value
	}
	return values
}

// partitionParts returns a part without a value for each partition of a topic.
func partitionParts(topic string, partitions []int32) (parts []requestItem[struct{}]) {
	for _, n := range partitions {
		parts = append(parts, requestItem[struct{}]{itemKey: itemKey{topic, n}})
	}
	return parts
}

func partitionsOf[V any](parts []requestItem[V]) (partitions []int32) {
	for _, p := range parts {
		partitions = append(partitions, p.partition)
	}
	return partitions
}

func namesOf[V any](parts []requestItem[V]) (names []string) {
	for _, p := range parts {
		names = append(names, cut(p.name, textBytesMax))
	}
	return names
}

// answersOrBlanks returns the answers to n parts, or as many empty ones if there is no response.
func answersOrBlanks[A any](d *describer, answers []A, n int) []A {
	if d.Response == nil {
		return make([]A, n)
	}
	return answers
}
