echo "${HOME}" {{ not_an_expression }}
