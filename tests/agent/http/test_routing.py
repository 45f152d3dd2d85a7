"""Request targets, routes and methods."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.http.api.routes import ROUTES, new_router
from agent.http.error_responses import HttpError
from agent.http.routing import Router, Target

router = Router(ROUTES)


def refusal(action: object, *args: object) -> HttpError:
    with pytest.raises(HttpError) as caught:
        action(*args)  # type: ignore[operator]
    return caught.value


@pytest.mark.parametrize(
    ("target", "path", "query"),
    [
        ("/v1/agent/members", "/v1/agent/members", ""),
        ("/v1/agent/members?a=b?c", "/v1/agent/members", "a=b?c"),
        ("/v1/event/fire/a%2Fb%3Fc", "/v1/event/fire/a/b?c", ""),
        ("/v1/event/fire/%252e", "/v1/event/fire/%2e", ""),
        ("/v1/event/fire/%C3%A4", "/v1/event/fire/ä", ""),
        ("http://localhost:8500/v1/x?a", "/v1/x", "a"),
        ("http://localhost:8500", "/", ""),
    ],
)
def test_a_target_is_decoded_once(target: str, path: str, query: str) -> None:
    parsed = Target.parse(target)
    assert (parsed.path, parsed.query) == (path, query)


def test_a_target_in_absolute_form_names_its_host() -> None:
    assert Target.parse("http://evil.example:1/x").host == "evil.example:1"
    assert Target.parse("/x").host == ""


@pytest.mark.parametrize(
    "target",
    ["", "*", "v1", "ftp://localhost/", "http:///x", "localhost:80", "/%zz", "/a%0", "http://[/"],
)
def test_a_target_must_be_a_path_or_a_url(target: str) -> None:
    assert refusal(Target.parse, target).status == 400


@pytest.mark.parametrize("path", ["/a%01b", "/a%00", "/a%0D%0Ab", "/a%7f", "/a%E2%80%A8"])
def test_unprintable_characters_must_be_percent_encoded(path: str) -> None:
    decoded = Target.parse(path).path
    assert not decoded.isprintable()
    assert refusal(Target.parse, decoded).status == 400


@pytest.mark.parametrize(
    ("target", "location"),
    [
        ("//v1/agent/members", "/v1/agent/members"),
        ("//evil.example/v1", "/evil.example/v1"),
        ("/v1//agent/members?a=%20", "/v1/agent/members?a=%20"),
        ("/v1/agent/../agent/members", "/v1/agent/members"),
        ("/v1/%2e%2e/v1/agent/members", "/v1/agent/members"),
        ("/v1/agent/%2e/members", "/v1/agent/members"),
        ("/../../etc/passwd", "/etc/passwd"),
        ("/..", "/"),
        ("/.", "/"),
        ("/v1/./", "/v1/"),
        ("/v1/event/fire//a%2F%2Fb", "/v1/event/fire/a%2F%2Fb"),
        ("/v1/event/fire/x%20y/../%C3%A4", "/v1/event/fire/%C3%A4"),
        ("/v1/event/fire/%ff/../%ff", "/v1/event/fire/%FF"),
        ("/a%5C%5C..//b%3Fc", "/a%5C%5C../b%3Fc"),
    ],
)
def test_empty_and_dotted_segments_are_redirected_away(target: str, location: str) -> None:
    redirect = refusal(Target.parse(target).check_clean)
    assert (redirect.status, redirect.headers["Location"]) == (301, location)


@pytest.mark.parametrize(
    "path",
    [
        "/",
        "/v1/",
        "/v1/agent/members",
        "/a/...",
        "/.../",
        "/a.b/..c",
        "/a%2F%2Fb",
        "/%2F",
        "/a%2F..%2Fb",
    ],
)
def test_clean_paths_pass(path: str) -> None:
    Target.parse(path).check_clean()


@pytest.mark.parametrize(
    ("path", "route", "rest"),
    [
        ("/", "/", ""),
        ("/v1/agent/members", "/v1/agent/members", ""),
        ("/v1/event/fire/", "/v1/event/fire/", ""),
        ("/v1/event/fire/a%2Fb/c", "/v1/event/fire/", "a/b/c"),
        ("/v1/agent/join/[::1]:8301", "/v1/agent/join/", "[::1]:8301"),
        ("/v1/agent/force-leave/web%201", "/v1/agent/force-leave/", "web 1"),
    ],
)
def test_find_returns_the_route_and_the_rest_of_the_path(path: str, route: str, rest: str) -> None:
    found, remainder = router.find(Target.parse(path))
    assert (found.path, remainder) == (route, rest)


@pytest.mark.parametrize(
    "path",
    [
        "/v1/agent/self/",
        "/v1/agent/membersx",
        "/v1/agent",
        "/x/v1/y",
        "/V1/agent/members",
        "/v1/",
    ],
)
def test_unknown_paths_are_404(path: str) -> None:
    error = refusal(router.find, Target.parse(path))
    assert error.status == 404
    assert ("/v1/" in path) is (
        error.text == "Invalid URL path: not a recognized HTTP API endpoint"
    )


def test_a_prefix_without_its_slash_is_redirected() -> None:
    error = refusal(router.find, Target.parse("/v1/event/fire?a=b"))
    assert (error.status, error.headers["Location"]) == (301, "/v1/event/fire/?a=b")
    # The redirect also applies when a shorter prefix route matches the path.
    error = refusal(router.find, Target.parse("/v1/agent/service/deregister"))
    assert (error.status, error.headers["Location"]) == (301, "/v1/agent/service/deregister/")


METHODS = {
    "/": "GET,HEAD",
    "/ui/": "GET,HEAD",
    "/v1/agent/members": "GET,HEAD",
    "/v1/agent/members/": "GET,HEAD",
    "/v1/agent/changes": "GET,HEAD",
    "/v1/agent/history": "GET,HEAD",
    "/v1/openapi.json": "GET,HEAD",
    "/v1/agent/self": "GET,HEAD",
    "/v1/agent/host": "GET,HEAD",
    "/v1/agent/record": "GET,HEAD",
    "/v1/agent/join/": "PUT,GET,POST",
    "/v1/agent/force-leave/": "PUT,GET,POST",
    "/v1/agent/leave": "PUT",
    "/v1/agent/checks": "GET,HEAD",
    "/v1/agent/check/register": "PUT,POST",
    "/v1/agent/check/deregister/": "PUT,GET,POST",
    "/v1/agent/check/pass/": "PUT,GET,POST",
    "/v1/agent/check/warn/": "PUT,GET,POST",
    "/v1/agent/check/fail/": "PUT,GET,POST",
    "/v1/agent/check/update/": "PUT,POST",
    "/v1/agent/maintenance": "PUT",
    "/v1/agent/services": "GET,HEAD",
    "/v1/agent/service/": "GET,HEAD",
    "/v1/agent/health/service/id/": "GET,HEAD",
    "/v1/agent/health/service/name/": "GET,HEAD",
    "/v1/agent/service/register": "PUT,POST",
    "/v1/agent/service/deregister/": "PUT,GET,POST",
    "/v1/agent/service/maintenance/": "PUT",
    "/v1/event/fire/": "PUT",
    "/v1/event/feed": "GET,HEAD",
    "/v1/event/list": "GET,HEAD",
    "/v1/event/receipts/": "GET,HEAD",
    "/v1/event/aside/adopt": "PUT",
    "/v1/event/aside/discard": "PUT",
    "/v1/event/retained": "GET,HEAD",
    "/v1/event/retained/": "GET,DELETE",
    "/v1/event/stream": "GET,HEAD",
    "/v1/agent/stream": "GET,HEAD",
    "/v1/agent/members/stream": "GET,HEAD",
    "/v1/agent/overview": "GET,HEAD",
    "/v1/agent/notify/test": "PUT",
    "/v1/agent/agreement": "GET,HEAD",
    "/v1/event/consumer/": "PUT,DELETE",
    "/v1/event/consumers": "GET,HEAD",
    "/v1/event/ack/": "PUT",
    "/v1/agent/ready": "GET,HEAD",
    "/v1/agent/targets": "GET,HEAD",
    "/v1/catalog/register": "PUT,POST",
    "/v1/catalog/deregister": "PUT,POST",
    "/v1/catalog/connect/": "GET,HEAD",
    "/v1/catalog/datacenters": "GET,HEAD",
    "/v1/catalog/gateway-services/": "GET,HEAD",
    "/v1/catalog/node-services/": "GET,HEAD",
    "/v1/catalog/nodes": "GET,HEAD",
    "/v1/catalog/services": "GET,HEAD",
    "/v1/catalog/service/": "GET,HEAD",
    "/v1/catalog/node/": "GET,HEAD",
    "/v1/health/connect/": "GET,HEAD",
    "/v1/health/ingress/": "GET,HEAD",
    "/v1/health/node/": "GET,HEAD",
    "/v1/health/checks/": "GET,HEAD",
    "/v1/health/service/": "GET,HEAD",
    "/v1/health/state/": "GET,HEAD",
    "/v1/status/leader": "GET,HEAD",
    "/v1/status/peers": "GET,HEAD",
    "/v1/coordinate/datacenters": "GET,HEAD",
    "/v1/coordinate/nodes": "GET,HEAD",
    "/v1/coordinate/update": "PUT",
    "/v1/agent/monitor": "GET,HEAD",
    "/v1/agent/reload": "PUT",
    "/v1/agent/tags": "PUT",
    "/v1/agent/token/": "PUT",
    "/v1/coordinate/node/": "GET,HEAD",
    "/v1/operator/keyring": "GET,POST,PUT,DELETE",
    "/v1/agent/query/": "PUT",
    "/v1/kv/": "GET,PUT,DELETE",
    "/v1/agent/metrics": "GET,HEAD",
    "/v1/operator/autopilot/health": "GET,HEAD",
    "/v1/operator/raft/configuration": "GET,HEAD",
    "/v1/internal/late/": "GET,HEAD",
    "/v1/internal/history/datacenters": "GET,HEAD",
    "/v1/internal/overview/catalog": "GET,HEAD",
    "/v1/internal/overview/wan": "GET,HEAD",
    "/v1/internal/rollout/plan/": "GET,HEAD",
    "/v1/internal/rollout/step/": "PUT",
    "/v1/internal/store": "GET,HEAD",
    "/v1/txn": "PUT",
    "/v1/session/create": "PUT",
    "/v1/session/destroy/": "PUT",
    "/v1/session/renew/": "PUT",
    "/v1/acl/create": "PUT",
    "/v1/acl/update": "PUT",
    "/v1/acl/destroy/": "PUT",
    "/v1/acl/clone/": "PUT",
    "/v1/acl/bootstrap": "PUT",
    "/v1/session/info/": "GET",
    "/v1/session/node/": "GET",
    "/v1/session/list": "GET",
    "/v1/acl/info/": "GET",
    "/v1/acl/list": "GET",
    "/v1/acl/replication": "GET",
    "/v1/internal/acl": "GET",
    "/v1/internal/check-status": "PUT",
}


def test_the_table_of_methods_covers_every_route() -> None:
    assert {
        route.path: router.allow(route)["Allow"].removeprefix("OPTIONS,") for route in ROUTES
    } == METHODS


@pytest.mark.parametrize("path", [path for path in METHODS if "DELETE" not in METHODS[path]])
def test_strict_mode_has_one_method_per_endpoint(path: str) -> None:
    strict = Router(ROUTES, strict=True)
    route, _ = strict.find(Target.parse(path))
    only = "PUT" if route.writes else "GET"
    assert strict.allow(route) == {"Allow": f"OPTIONS,{only}"}
    strict.check_method(route, only)
    assert refusal(strict.check_method, route, "HEAD").status == 405


@given(st.text(max_size=40) | st.from_regex(r"/[a-z/.%0-9?]{0,40}"))
def test_any_target_is_clean_or_rejected_and_redirects_terminate(text: str) -> None:
    answers: list[int] = []
    while len(answers) < 3 and (answer := cleaned(text)) is not None:
        answers.append(answer.status)
        text = answer.headers.get("Location", "")
        assert text.startswith("/") is (answer.status == 301)
        assert not text.startswith("//")
        if answer.status != 301:
            break
    assert answers in ([], [400], [301], [301, 400])


def cleaned(target: str) -> HttpError | None:
    """Return the error for an unclean target. Check that a clean one has no odd segments."""
    try:
        parsed = Target.parse(target)
        parsed.check_clean()
    except HttpError as error:
        return error
    assert not {".", ".."} & set(parsed.path.split("/"))
    assert "//" not in parsed.path
    return None


def test_a_router_that_loads_on_demand_finds_the_same_at_its_first_request() -> None:
    def outcome(finder: Router, path: str) -> object:
        try:
            route, rest = finder.find(Target.parse(path))
        except HttpError as error:
            return error.status, error.headers
        return route, rest, finder.allow(route)

    for route in ROUTES:
        for path in (route.path, f"{route.path}x", f"{route.path}/x", route.path[:-1] or "/"):
            assert outcome(new_router(), path) == outcome(router, path), path
