from paxos_rsm.cli.connect import run_for_large_result


def test_a_result_is_never_turned_into_text():
    texts = []

    class Answer:
        def __repr__(self):
            texts.append("Answer")
            return "Answer"

    async def work():
        return Answer()

    assert isinstance(run_for_large_result(work()), Answer)
    assert texts == []
