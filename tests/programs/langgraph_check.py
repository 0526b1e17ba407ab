"""LangGraph with `ValkeySaver`, which needs no modules: its conformance tests, and a graph that changes nodes.

Each step of the graph is interrupted, and resumed from its checkpoint through the other surviving node.
"""

import asyncio
import operator
from collections.abc import AsyncIterator
from typing import Annotated, Any, TypedDict

from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt
from langgraph_checkpoint_aws import ValkeySaver
from programs import LOGIN, PORTS, Kills, count, expect
from valkey import Valkey

DB = 11
BASE_TESTS = 58
STEPS = 5


class AwaitableSaver(ValkeySaver):
    """The conformance tests call only the async methods, which `ValkeySaver` lacks."""

    async def aget_tuple(self, *args: Any, **options: Any) -> Any:
        return self.get_tuple(*args, **options)

    async def alist(self, *args: Any, **options: Any) -> AsyncIterator[Any]:
        for checkpoint in self.list(*args, **options):
            yield checkpoint

    async def aput(self, *args: Any, **options: Any) -> Any:
        return self.put(*args, **options)

    async def aput_writes(self, *args: Any, **options: Any) -> None:
        self.put_writes(*args, **options)

    async def adelete_thread(self, thread_id: str) -> None:
        self.delete_thread(thread_id)


class Conversation(TypedDict):
    answers: Annotated[list[int], operator.add]


def check_conformance(node: Valkey) -> None:
    @checkpointer_test(name="ValkeySaver")
    async def saver() -> AsyncIterator[ValkeySaver]:
        if keys := list(node.scan_iter(count=1000)):
            node.delete(*keys)
        yield AwaitableSaver(node)

    results = asyncio.run(validate(saver)).results.values()
    expect("failed conformance tests", [], [failure for result in results for failure in result.failures])
    expect("passed conformance tests", BASE_TESTS, sum(result.tests_passed for result in results))


def check_conversation(graphs: list[Any], thread: str) -> None:
    config = {"configurable": {"thread_id": thread}}
    graphs[0].invoke({"answers": []}, config)
    for step in range(1, STEPS + 1):
        state = graphs[step % 2].invoke(Command(resume=step), config)
        expect(f"answers of {thread}", list(range(1, step + 1)), state["answers"])
    # One checkpoint for the input, one before the first step, and one after each.
    expect(f"checkpoints of {thread}", STEPS + 2, len(list(graphs[0].get_state_history(config))))


def main() -> None:
    nodes = [Valkey(port=port, db=DB, **LOGIN) for port in PORTS]
    builder = StateGraph(Conversation)
    builder.add_node("ask", lambda _: {"answers": [interrupt("next")]})
    builder.add_edge(START, "ask")
    builder.add_edge("ask", "ask")
    graphs = [builder.compile(checkpointer=ValkeySaver(node)) for node in nodes]
    killed, rounds = Kills(), 0
    while rounds < count(2, 200) or killed.seen() < 2:
        check_conformance(nodes[rounds % 2])
        for number in range(5):
            check_conversation(graphs, f"thread-{rounds}-{number}")
        rounds += 1
    print(f"{rounds} times {BASE_TESTS} conformance tests and 5 conversations, over {killed.seen()} dead leaders")


main()
