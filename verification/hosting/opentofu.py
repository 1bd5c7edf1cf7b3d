"""The manual's example for OpenTofu, with the real AWS provider, from its first apply to its destruction."""

import json
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode

from verification.guide.pages import Section
from verification.harness import Client, Credentials, Response
from verification.hosting.machine import Machine, expect, send
from verification.relays.machines import Failure, require

# The kinds of resources that the manual names, but omits from its example.
STAFF = """
resource "aws_iam_user" "anna" {
  name          = "anna"
  force_destroy = true
  tags          = { empty = "" }
}
resource "aws_iam_access_key" "anna" {
  user = aws_iam_user.anna.name
}
resource "aws_iam_policy" "readers" {
  name        = "readers"
  description = "Reads photos"
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "s3:GetObject", Resource = "${aws_s3_bucket.photos.arn}/*" }]
  })
}
resource "aws_iam_group" "staff" {
  name = "staff"
}
resource "aws_iam_group_policy_attachment" "staff" {
  group      = aws_iam_group.staff.name
  policy_arn = aws_iam_policy.readers.arn
}
resource "aws_iam_user_group_membership" "anna" {
  user   = aws_iam_user.anna.name
  groups = [aws_iam_group.staff.name]
}
resource "aws_iam_role" "reports" {
  name = "reports"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { AWS = aws_iam_user.anna.arn } }]
  })
}
"""
DELIVER = 'echo "$KEY $SECRET" >key.new && mv key.new key'
# Like a restart of the application, this ends when the application uses the new key.
RESTART = f'{DELIVER}\nuntil [ "$(cat key-in-use)" = "$KEY" ]; do sleep 0.1; done'
PHOTO = "/photos/cat.jpg"
OPTIONS = "-auto-approve -input=false -no-color -concise"


def s3(request: str, key: Credentials, body: bytes = b"") -> Response:
    """Applications use another node than OpenTofu does."""
    return send("office:3900", request, key, body, has_tls=False)


def replace(text: str, old: str, new: str) -> str:
    require(old in text, f"the manual's example does not contain {old!r}")
    return text.replace(old, new)


class Project:
    """Each step builds on the previous ones."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.section = Section("use/roles.md", "OpenTofu")
        (self.example,) = self.section.blocks("hcl")

    def query(self, key: Credentials, service: str, **parameters: str) -> Response:
        version = {"iam": "2010-05-08", "sts": "2011-06-15"}[service]
        body = urlencode({"Version": version, **parameters}).encode()
        with Client("home:3900", key, service=service) as client:
            return client.send("POST", "/", body, {"content-type": "application/x-www-form-urlencoded"})

    def iam(self, action: str, **parameters: str) -> Response:
        return self.query(self.machine.operator, "iam", Action=action, **parameters)

    def save_script(self, commands: str) -> None:
        self.machine.save("deploy-gallery", f"#!/bin/sh\n{commands}\n").chmod(0o755)

    def delivered_key(self) -> Credentials:
        return Credentials(*(self.machine.directory / "key").read_text().split())

    def annas_key(self) -> Credentials:
        state = json.loads((self.machine.directory / "terraform.tfstate").read_text())
        resources = {(resource["type"], resource["name"]): resource for resource in state["resources"]}
        attributes = resources["aws_iam_access_key", "anna"]["instances"][0]["attributes"]
        return Credentials(attributes["id"], attributes["secret"])

    def apply(self) -> None:
        self.machine.run(f"tofu apply {OPTIONS}")

    def require_empty_plan(self) -> None:
        self.machine.run("tofu plan -detailed-exitcode -input=false -no-color -concise")

    def require_tags(self, team: str) -> None:
        tag = f"<Value>{team}</Value>".encode()
        expect(self.iam("ListUserTags", UserName="gallery"), 200, tag)
        expect(self.iam("ListPolicyTags", PolicyArn="arn:aws:iam:::policy/photos"), 200, tag)
        expect(self.iam("ListRoleTags", RoleName="reports"), 200, tag)
        expect(send("home:3900", "GET /photos?tagging", self.machine.operator, has_tls=False), 200, tag)

    def wait_for_status(self, status: int, request: str, key: Credentials) -> None:
        """The other nodes cache keys and policies for two seconds."""
        self.machine.wait(f"{request} returns {status}", lambda: s3(request, key).status == status)

    def initialise(self) -> None:
        """conda-forge installs the provider under the name of Terraform's registry, so the mirror links to it."""
        machine = self.machine
        tofu = shutil.which("tofu")
        if not tofu:
            raise Failure("tofu is not on PATH")
        (package,) = Path(tofu).parents[1].glob("plugins/*/hashicorp/aws/*/*")
        link = machine.directory / "mirror/registry.opentofu.org/hashicorp/aws" / package.parent.name / package.name
        link.parent.mkdir(parents=True)
        link.symlink_to(package)
        mirror = json.dumps(str(machine.directory / "mirror"))
        machine.save(".tofurc", f"provider_installation {{\n  filesystem_mirror {{\n    path = {mirror}\n  }}\n}}\n")
        machine.sign_commands_with(machine.operator)
        machine.save("main.tf", self.example)
        machine.save("staff.tf", STAFF)
        machine.run(f"{self.section.inline('tofu init')} -input=false -no-color")

    def create(self) -> None:
        self.save_script(DELIVER)
        self.apply()
        gallery = self.delivered_key()
        anna = self.annas_key()
        expect(s3(f"PUT {PHOTO}", gallery, b"cat"), 200)
        for key in gallery, anna:
            expect(s3(f"GET {PHOTO}", key), 200, b"cat")
            for request in f"DELETE {PHOTO}", "GET /photos", "PUT /another-bucket":
                expect(s3(request, key), 403, b"AccessDenied")
            expect(self.query(key, "iam", Action="CreateUser", UserName="intruder"), 403)
        expect(s3(f"PUT {PHOTO}", anna), 403, b"AccessDenied")
        role = {"Action": "AssumeRole", "RoleArn": "arn:aws:iam:::role/reports", "RoleSessionName": "test"}
        expect(self.query(anna, "sts", **role), 200)
        expect(self.query(gallery, "sts", **role), 403)
        self.require_tags("web")
        self.require_empty_plan()

    def use_key(self, stop: threading.Event) -> list[tuple[str, Response]]:
        """The application. Returns each response, with the key of its request."""
        responses = []
        while not stop.wait(0.25):
            key = self.delivered_key()
            responses += [(key.key, s3(f"PUT {PHOTO}", key, b"cat")), (key.key, s3(f"GET {PHOTO}", key))]
            self.machine.save("key-in-use", key.key)
        return responses

    def rotate(self) -> None:
        machine = self.machine
        rotation = f"{self.section.inline('tofu apply -replace')} {OPTIONS}"
        keys = [self.delivered_key()]
        stop = threading.Event()
        with ThreadPoolExecutor() as threads:
            application = threads.submit(self.use_key, stop)
            try:
                self.save_script(RESTART)
                machine.run(rotation)
                keys.append(self.delivered_key())
                self.wait_for_status(403, f"GET {PHOTO}", keys[0])

                # A failed deployment keeps the old key, and the next apply completes the rotation.
                self.save_script("exit 1")
                machine.run(rotation, status=1)
                expect(self.iam("ListAccessKeys", UserName="gallery"), 200, keys[1].key.encode())
                self.save_script(RESTART)
                self.apply()
                keys.append(self.delivered_key())
                self.wait_for_status(403, f"GET {PHOTO}", keys[1])
            finally:
                stop.set()
        responses = application.result()
        for _, response in responses:
            expect(response, 200)
        used = {key for key, _ in responses}
        require(len(used) == 3 and used == {key.key for key in keys}, f"the application has used the keys {used}")

    def change(self) -> None:
        changed = replace(self.example, '"s3:PutObject"', '"s3:DeleteObject"')
        changed = replace(changed, 'team = "web"', 'owner = "media"')
        changed = replace(changed, 'bucket = "photos"', 'bucket = "photos"\nforce_destroy = true')
        self.machine.save("main.tf", changed)
        self.apply()
        key = self.delivered_key()
        self.wait_for_status(403, "PUT /photos/dog.jpg", key)
        expect(s3("DELETE /photos/dog.jpg", key), 204)
        expect(s3(f"GET {PHOTO}", key), 200, b"cat")
        self.require_tags("media")
        require(b"team" not in self.iam("ListUserTags", UserName="gallery").body, "a removed tag remains")
        self.require_empty_plan()

    def destroy(self) -> None:
        """`force_destroy` must also remove the photo, and the key and the policy that OpenTofu has not created."""
        machine = self.machine
        expect(self.iam("CreateAccessKey", UserName="anna"), 200)
        expect(self.iam("AttachUserPolicy", UserName="anna", PolicyArn="arn:aws:iam:::policy/kept"), 200)
        keys = [self.delivered_key(), self.annas_key()]
        machine.run(f"tofu destroy {OPTIONS}")
        machine.wait(
            "the keys are unknown", lambda: all(b"InvalidAccessKeyId" in s3("GET /", key).body for key in keys)
        )
        expect(send("home:3900", "GET /photos", machine.operator, has_tls=False), 404, b"NoSuchBucket")


def inventory(machine: Machine) -> str:
    return machine.nodes["home"].run("export")


def manage_users(machine: Machine) -> None:
    machine.start_nodes()
    project = Project(machine)
    statement = {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::other/*"}
    document = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    machine.run(f"trellis policy set kept {machine.save('kept.json', document).name}")
    before = inventory(machine)
    project.initialise()
    project.create()
    project.rotate()
    project.change()
    project.destroy()
    after = inventory(machine)
    require(after == before, f"the cluster was\n{before}\nand is now\n{after}")
